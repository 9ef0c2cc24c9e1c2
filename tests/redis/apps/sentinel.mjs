// A client for sentinel_clients_test.py.
import { setTimeout } from "node:timers/promises";
import Redis from "ioredis";

const { SENTINELS, MASTER, PASSWORD, COUNTER } = process.env;
const sentinels = SENTINELS.split(",").map((address) => address.split(":")).map(([host, port]) => ({ host, port }));
const client = new Redis({ sentinels, name: MASTER, password: PASSWORD });
const report = (error) => console.error(`ioredis: ${error.message}`);
client.on("error", report);
for (;;) {
  await client.incr(COUNTER).then((count) => console.log(`${count}`), report);
  await setTimeout(100);
}
