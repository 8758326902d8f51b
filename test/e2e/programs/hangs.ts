// A Node server for TestHangCauses. Each answer is the name of its pod, and the client's port.
//
// A file in FAULT_DIR with the pod's name plants a fault: spin or deadlock. With LONG_POLL=IP:PORT, the server keeps
// a BLPOP open on that Redis.
import { existsSync, readFileSync } from "node:fs";
import { createServer } from "node:http";
import { connect } from "node:net";
import { hostname } from "node:os";

const faultFile = `${process.env["FAULT_DIR"]}/${hostname()}`;
const [host, port] = process.env["LONG_POLL"]?.split(":") ?? [];
if (host) {
  connect(Number(port), host).write("BLPOP jobs 0\r\n");
}

createServer({ keepAliveTimeout: 0 }, (request, response) => {
  const fault = existsSync(faultFile) ? readFileSync(faultFile, "utf8") : "";
  while (fault === "spin") {
    Math.random();
  }
  if (fault === "deadlock") {
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0);
  }
  request.resume().on("end", () => response.end(`${hostname()} ${request.socket.remotePort}`));
}).listen(8080);
