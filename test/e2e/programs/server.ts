// A Node server for HTTP and WebSocket. README.md explains its answers and its faults.
//
//	PROCESSES  With more than one, it runs as a Node cluster.
//	COST       How many milliseconds each POST occupies the event loop.
//	CPU_MS     How much CPU time each POST needs.
//	QUERY_MS   How long each POST waits for an imitated database. The fault "slow MILLISECONDS" replaces that time.
//	POOL       How many of these queries can run at a time.
//	LONG_POLL  The address of a Redis on which it keeps a BLPOP open.
//	TLS        A file with a key and a certificate for port 8080.
//	ALLOWED    A file with the only address that may send POSTs, once that file exists.
//	SHUTDOWN   What it does at SIGTERM: "abrupt" exits, and "graceful" first answers the running requests.
//	PORT       The port that replaces 8080, behind a proxy in the pod.
//	LOG_PORT   A port in the pod to which it reports each POST. It doesn't wait for the answer.
//
// The ports 9090 and 9091 serve the same as 8080. Port 9092 appends lines to the file $SCRATCH/stored.
import { spawn } from "node:child_process";
import cluster from "node:cluster";
import { appendFileSync, existsSync, openSync, readFileSync, watch } from "node:fs";
import { createServer, type IncomingMessage, type Server, type ServerResponse } from "node:http";
import { createServer as createTLSServer } from "node:https";
import { connect, createServer as createTCPServer } from "node:net";
import { hostname } from "node:os";
import { createInterface } from "node:readline";
import { WebSocketServer } from "ws";

const { FAULTS = "", SCRATCH = "", PROCESSES = "1", COST = "0", CPU_MS = "0", QUERY_MS, POOL = "Infinity", LONG_POLL, TLS, ALLOWED, SHUTDOWN, PORT = "8080", LOG_PORT } = process.env;
const name = Number(PROCESSES) > 1 ? `${hostname()}/${process.pid}` : hostname();
const delays: Record<string, number> = { "/poll": 20_000, "/unread": 15_000, "/convert": 35_000 };
// These are the two words of the last fault.
let fault = "";
let amount: string | undefined;
// A cold server is slow at first, as a JVM is.
let coldRequests = existsSync(`${SCRATCH}/cold`) ? 400 : 0;
let isShuttingDown = false;
let freeConnections = Number(POOL);
// Each waiting query is the function that gets its result.
const waitingQueries: (() => void)[] = [];

// Blocks like a synchronous call. It uses no CPU time, so that many busy pods fit on one machine.
function blockEventLoop(milliseconds: number): void {
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, milliseconds);
}

function compute(milliseconds: number): void {
  const before = process.cpuUsage();
  for (let microseconds = 0; microseconds < 1000 * milliseconds; ) {
    const { user, system } = process.cpuUsage(before);
    microseconds = user + system;
  }
}

function startQueries(): void {
  for (const done of waitingQueries.splice(0, freeConnections)) {
    freeConnections--;
    setTimeout(() => {
      done();
      freeConnections++;
      startQueries();
    }, Number(fault === "slow" ? amount : QUERY_MS));
  }
}

function leakDescriptors(): void {
  try {
    for (;;) {
      openSync("/dev/null", "r");
    }
  } catch {
    // none is left
  }
}

// Lets the event loop run only for a moment between two stalls.
function lag(milliseconds: number): void {
  blockEventLoop(milliseconds);
  setTimeout(lag, 60, milliseconds);
}

function applyFault(text: string): void {
  [fault = "", amount] = text.split(" ");
  if (fault === "descriptors") {
    setInterval(leakDescriptors, 10);
  }
  if (fault === "jobs") {
    for (let i = 0; i < Number(amount); i++) {
      spawn("/bin/sh", ["-c", "while :; do :; done"]);
    }
  }
  if (fault === "pause" || fault === "deadlock") {
    blockEventLoop(Number(amount ?? Infinity));
  }
  if (fault === "lag") {
    lag(Number(amount));
  }
  while (fault === "spin") {
    Math.random();
  }
}

// Calls send now, and then once a second until the connection closes.
function push(connection: NodeJS.EventEmitter, send: () => void): void {
  send();
  const timer = setInterval(send, 1000);
  connection.on("close", () => clearInterval(timer));
}

function callerOf({ socket }: IncomingMessage): string {
  return (socket.remoteAddress ?? "").replace("::ffff:", "");
}

function statusOf(request: IncomingMessage): number {
  const { method, url = "" } = request;
  const isWork = method === "POST";
  if (isWork && ALLOWED && existsSync(ALLOWED) && callerOf(request) !== readFileSync(ALLOWED, "utf8")) {
    return 403;
  }
  if (fault === "unready" || (fault === "draining" && url === "/") || (fault === "shed" && isWork && 100 * Math.random() < Number(amount))) {
    return 503;
  }
  if (fault === "refuse" && isWork) {
    return Number(amount);
  }
  return (fault === "errors" && isWork) || (fault === "broken" && url.startsWith("/client/")) ? 500 : 200;
}

function serve(request: IncomingMessage, response: ServerResponse): void {
  if (request.url === "/events") {
    response.setHeader("Content-Type", "text/event-stream");
    push(response, () => response.write(`${name}\n`));
    return;
  }
  if (fault === "pool" && request.url === "/orders") {
    request.resume(); // it waits for a database connection, and gets none
    return;
  }
  if (LOG_PORT && request.method === "POST") {
    connect(Number(LOG_PORT), "127.0.0.1").on("error", console.error).write(`${request.url}\n`);
  }
  const answer = (): void => {
    if (request.method === "POST") {
      blockEventLoop(coldRequests-- > 0 ? 80 : Number(COST));
      compute(Number(CPU_MS));
    }
    response.statusCode = statusOf(request);
    response.shouldKeepAlive &&= !isShuttingDown;
    response.end(request.url === "/caller" ? `${name}/${callerOf(request)}` : name);
  };
  const query = (): void => {
    waitingQueries.push(answer);
    startQueries();
  };
  const work = QUERY_MS && request.method === "POST" && fault !== "refuse" ? query : answer;
  const read = (): void => void request.resume().on("end", work);
  const delay = delays[request.url ?? ""];
  // Even a timer of 0 ms would let a fault begin in the middle of a request.
  if (delay) {
    setTimeout(read, delay);
  } else {
    read();
  }
}

function shutDown(server: Server): void {
  if (SHUTDOWN !== "graceful") {
    process.exit();
  }
  isShuttingDown = true;
  server.close(() => process.exit());
}

function listen(): void {
  for (const port of [9091, 9090, Number(PORT)]) {
    // By default, Node closes idle connections after 5 s. The cases would count them as broken.
    const options = { keepAliveTimeout: 0 };
    const pem = port === 8080 && TLS ? readFileSync(TLS) : undefined;
    const server = (pem ? createTLSServer({ ...options, key: pem, cert: pem }, serve) : createServer(options, serve)).listen(port);
    if (port === 8080 && SHUTDOWN) {
      process.on("SIGTERM", () => shutDown(server));
    }
    new WebSocketServer({ server }).on("connection", (socket, request) => {
      socket.on("message", () => socket.send(name)).on("error", console.error);
      if (request.url === "/listen") {
        push(socket, () => socket.send(name));
      }
    });
  }
  createTCPServer((socket) => {
    socket.write(`${name}\n`);
    createInterface(socket)
      .on("line", (line) => appendFileSync(`${SCRATCH}/stored`, `${line}\n`))
      .on("error", console.error);
  }).listen(9092);
}

if (Number(PROCESSES) > 1 && cluster.isPrimary) {
  for (let i = 0; i < Number(PROCESSES); i++) {
    cluster.fork();
  }
} else {
  watch(FAULTS, (_event, file) => {
    if (file === name.replace("/", "@")) {
      applyFault(readFileSync(`${FAULTS}/${file}`, "utf8"));
    }
  });
  if (LONG_POLL) {
    connect(8080, LONG_POLL).write("BLPOP jobs 0\r\n");
  }
  listen();
  // A server that loads its data has opened its ports, and doesn't answer yet.
  if (existsSync(`${SCRATCH}/loading`)) {
    blockEventLoop(Number(readFileSync(`${SCRATCH}/loading`, "utf8")));
  }
}
