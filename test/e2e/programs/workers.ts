// A Node server for TestStuck. Each answer is POD/PID, followed by the client's port.
//
//	node workers.js PROCESSES PORT...
//
// With several processes, it runs as a Node cluster. /poll answers after 20 s, and /unread reads its body after 15 s.
// SIGUSR2 blocks the event loop of a process for good.
import cluster from "node:cluster";
import { createServer, type IncomingMessage, type ServerResponse } from "node:http";
import { hostname } from "node:os";

const [processes = 1, ...ports] = process.argv.slice(2).map(Number);
const name = `${hostname()}/${process.pid}`;
const delays: Record<string, number> = { "/poll": 20_000, "/unread": 15_000 };

function serve(request: IncomingMessage, response: ServerResponse): void {
  const readAndAnswer = (): void => {
    request.resume().on("end", () => response.end(`${name} ${request.socket.remotePort}`));
  };
  setTimeout(readAndAnswer, delays[request.url ?? ""] ?? 0);
}

if (processes > 1 && cluster.isPrimary) {
  for (let i = 0; i < processes; i++) {
    cluster.fork();
  }
} else {
  process.on("SIGUSR2", () => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0));
  for (const port of ports) {
    createServer({ keepAliveTimeout: 0 }, serve).listen(port);
  }
}
