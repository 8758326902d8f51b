// A server and clients that use grpc-js at its default settings. README.md explains the faults, and what they print.
//
//	node grpc_peer.js serve
//	node grpc_peer.js ask IP:PORT COUNT SECONDS-BETWEEN-REQUESTS DEADLINE
//
// Each call takes the server $WORK_SECONDS. With the fault `locked`, calls wait for ever, and the health check passes.
import { existsSync, readFileSync } from "node:fs";
import { hostname } from "node:os";
import { setTimeout as sleep } from "node:timers/promises";
import { Client, credentials, Server, ServerCredentials, status, type handleUnaryCall } from "@grpc/grpc-js";

const workMethod = "/rollcall.e2e.Web/Work";
// These are encoded messages of Protocol Buffers: a HealthCheckResponse, and the start of a short StringValue.
const serving = Buffer.from([0x08, 0x01]);
const stringTag = 0x0a;

const unchanged = (message: Buffer): Buffer => message;

function serve(): void {
  const { FAULTS = "", WORK_SECONDS = "0" } = process.env;
  const faultFile = `${FAULTS}/${hostname()}`;
  const name = Buffer.concat([Buffer.from([stringTag, hostname().length]), Buffer.from(hostname())]);
  const server = new Server();
  const register = (method: string, handler: handleUnaryCall<Buffer, Buffer>): boolean =>
    server.register(method, handler, unchanged, unchanged, "unary");
  register(workMethod, (_call, answer) => {
    if (!existsSync(faultFile) || readFileSync(faultFile, "utf8") !== "locked") {
      setTimeout(answer, Number(WORK_SECONDS) * 1000, null, name);
    }
  });
  register("/grpc.health.v1.Health/Check", (_call, answer) => answer(null, serving));
  server.bindAsync("0.0.0.0:8080", ServerCredentials.createInsecure(), (error) => {
    if (error) {
      throw error;
    }
  });
}

async function ask(id: number, address: string, interval: number, deadline: number): Promise<void> {
  // Clients with the same address would otherwise share one connection.
  const client = new Client(address, credentials.createInsecure(), { "grpc.use_local_subchannel_pool": 1 });
  const note = (event: string): void => console.log(`${Date.now()} ${id} ${event}`);
  for (;;) {
    await sleep(interval * (0.5 + Math.random()));
    note("asks");
    const options = deadline > 0 ? { deadline: Date.now() + deadline } : {};
    const event = await new Promise<string>((resolve) =>
      client.makeUnaryRequest(workMethod, unchanged, unchanged, Buffer.alloc(0), options, (error, answer) =>
        resolve(error ? `fails ${status[error.code]}` : `gets ${answer?.subarray(2).toString()}`),
      ),
    );
    note(event);
  }
}

const [mode, address = "", count, interval, deadline] = process.argv.slice(2);
if (mode === "serve") {
  serve();
}
for (let id = 0; mode === "ask" && id < Number(count); id++) {
  void ask(id, address, Number(interval) * 1000, Number(deadline) * 1000);
}
