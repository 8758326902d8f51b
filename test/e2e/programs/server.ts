// A Node server for the harm suite. Each answer is the name of its pod. Below /connection/, the client's port follows.
//
//	node server.js PORT CONTROL-PORT MILLISECONDS
//
// Each POST occupies the event loop for MILLISECONDS. On the control port, PUT /pause/N stops the event loop for
// N milliseconds. Its answer comes first, and says when the pause begins.
import { createServer } from "node:http";
import { hostname } from "node:os";

const [port = 8080, controlPort = 8081, cost = 0] = process.argv.slice(2).map(Number);
const name = hostname();
const neverNotified = new Int32Array(new SharedArrayBuffer(4));

// Blocks like a synchronous call. It uses no CPU time, so that many busy pods fit on one machine.
function blockEventLoop(milliseconds: number): void {
  Atomics.wait(neverNotified, 0, 0, milliseconds);
}

const server = createServer((request, response) => {
  request.resume().on("end", () => {
    if (request.method === "POST") {
      blockEventLoop(cost);
    }
    response.end(request.url?.startsWith("/connection/") ? `${name} ${request.socket.remotePort}` : name);
  });
});
// By default, Node closes idle connections after 5 s. The tests would count that as a failure.
server.keepAliveTimeout = 0;
server.listen(port);

createServer((request, response) => {
  const milliseconds = Number(/^\/pause\/(\d+)(\?|$)/.exec(request.url ?? "")?.[1]);
  if (request.method !== "PUT" || Number.isNaN(milliseconds)) {
    response.writeHead(404).end("use PUT /pause/MILLISECONDS");
    return;
  }
  response.end(JSON.stringify({ began: new Date(), milliseconds }), () => blockEventLoop(milliseconds));
}).listen(controlPort);
