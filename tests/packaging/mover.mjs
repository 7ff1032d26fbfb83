/** mover.py for Node.js: mover.mjs URL STATE-FOLDER */

import { setTimeout as sleep } from "node:timers/promises";

import { join } from "../../web/src/node.js";

const PAUSE_MS = 200;

const [url, state] = process.argv.slice(2);
const room = await join(url, "kept", "a room that moves", { state });

async function write() {
  process.stdin.resume();
  for (let number = 0; ; number++) {
    await room.queue("said", `node-${number}`);
    console.log("queued", `node-${number}`);
    await sleep(PAUSE_MS);
    if (process.stdin.readableEnded) return console.log(`ended ${number}`);
  }
}

room.on("said", (event) => console.log("heard", event.data), { after: "start" });
await Promise.all([room.consume("said", (event) => console.log("consumed", event.data)), write()]);
