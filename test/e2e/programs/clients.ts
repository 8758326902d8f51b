// WebSocket clients that use ws at its default settings. README.md explains what they print.
//
//	node clients.js ask|listen IP:PORT COUNT SECONDS-BETWEEN-REQUESTS [-tls]
import { WebSocket } from "ws";

const [mode, address, count, seconds, flag] = process.argv.slice(2);
const scheme = flag === "-tls" ? "wss" : "ws";
const interval = Number(seconds) * 1000;

function connect(id: number): void {
  const socket = new WebSocket(`${scheme}://${address}/${mode}`, { rejectUnauthorized: false });
  let failure: string | undefined;
  let next: NodeJS.Timeout | undefined;
  const note = (event: string): void => console.log(`${Date.now()} ${id} ${event}`);
  const send = (): void => {
    if (mode === "ask") {
      socket.send("?");
    }
  };
  note("asks");
  socket.on("open", send);
  socket.on("message", (message) => {
    note(`gets ${message.toString()}`);
    clearTimeout(next);
    next = setTimeout(() => {
      note("asks");
      send();
    }, interval);
  });
  socket.on("error", (error) => (failure = error.message));
  socket.on("close", (code) => {
    note(`fails ${failure ?? `close event with code ${code}`}`);
    clearTimeout(next);
    setTimeout(connect, 100, id);
  });
}

for (let id = 0; id < Number(count); id++) {
  setTimeout(connect, Math.random() * interval, id);
}
