// A server and clients of socket.io, for the soak.
//
//   socketio_peer.js serve
//   socketio_peer.js websocket|polling URL SECONDS
import { createServer } from "node:http";
import { setTimeout as sleep } from "node:timers/promises";
import { Server } from "socket.io";
import { io } from "socket.io-client";

const [mode = "", url = "", seconds = "0"] = process.argv.slice(2);
const end = Date.now() + 1000 * Number(seconds);

function serve(): void {
  const server = new Server(createServer((_, response) => response.end("ok")).listen(8080));
  server.on("connection", (socket) => socket.on("ask", (answer: () => void) => answer()));
  process.on("SIGTERM", () => void server.close(() => process.exit()));
}

// A client that asks waits for an answer. One that tells gets none, and an idle one only answers the server's pings.
async function runClient(habit: "asks" | "tells" | "idles"): Promise<void> {
  const socket = io(url, { transports: [mode], forceNew: true });
  const fail = (reason: unknown) => {
    console.log(`A client that ${habit} has lost its connection: ${reason}`);
    process.exitCode = 1;
  };
  socket.on("disconnect", fail);
  while (Date.now() < end) {
    if (habit === "asks") await socket.timeout(30_000).emitWithAck("ask").catch(fail);
    if (habit === "tells") socket.emit("tell");
    await sleep(500);
  }
  socket.off("disconnect", fail).close();
}

if (mode === "serve") {
  serve();
} else {
  for (let i = 0; i < 6; i++) {
    for (const habit of ["asks", "tells", "idles"] as const) void runClient(habit);
  }
}
