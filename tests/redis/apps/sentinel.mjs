// A client for sentinel_clients_test.py. Its argument is "ioredis" or "node-redis".
import { setTimeout } from "node:timers/promises";
import Redis from "ioredis";
import { createSentinel } from "redis";

const { SENTINELS, MASTER: name, PASSWORD: password, COUNTER } = process.env;
const library = process.argv[2];
const sentinels = SENTINELS.split(",").map((each) => each.split(":")).map(([host, port]) => ({ host, port: +port }));
const client = library === "ioredis"
  ? new Redis({ sentinels, name, password })
  : createSentinel({ name, sentinelRootNodes: sentinels, nodeClientOptions: { password } });
const report = (error) => console.error(`${library}: ${error.message}`);
client.on("error", report);
console.log = console.error; // node-redis prints some errors.
if (library !== "ioredis") await client.connect();
for (;;) {
  await client.incr(COUNTER).then((count) => process.stdout.write(`${count}\n`), report);
  await setTimeout(100);
}
