// Clients of chat.ts that use ws at its default settings. They print the lines that service.ParseRequests reads.
//
//	node clients.js ask|listen IP:PORT COUNT
import { WebSocket } from "ws";

const [mode, address, count] = process.argv.slice(2);

function connect(id: number): void {
  const socket = new WebSocket(`ws://${address}/${mode}`);
  let start = Date.now();
  let failure: string | undefined;
  let next: NodeJS.Timeout | undefined;
  const note = (result: string): void => console.log(`${id} ${start} ${Date.now()} ${result}`);
  const ask = (): void => {
    start = Date.now();
    if (mode === "ask") {
      socket.send("?");
    }
  };
  socket.on("open", ask);
  socket.on("message", (message) => {
    note(message.toString());
    next = setTimeout(ask, 1000);
  });
  socket.on("error", (error) => (failure = error.message));
  socket.on("close", (code) => {
    note(`!${failure ?? `close event with code ${code}`}`);
    clearTimeout(next);
    setTimeout(connect, 100, id);
  });
}

for (let id = 0; id < Number(count); id++) {
  setTimeout(connect, Math.random() * 1000, id);
}
