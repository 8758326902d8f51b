// A WebSocket server for TestDeadNodes. Each message is the name of its pod and the client's port. It answers each
// message. On the path /listen, it pushes a message every second.
import { hostname } from "node:os";
import { WebSocketServer } from "ws";

new WebSocketServer({ port: 8080 }).on("connection", (socket, request) => {
  const message = `${hostname()} ${request.socket.remotePort}`;
  const send = (): void => socket.send(message);
  socket.on("message", send).on("error", console.error);
  if (request.url === "/listen") {
    send();
    const pushes = setInterval(send, 1000);
    socket.on("close", () => clearInterval(pushes));
  }
});
