#!/usr/bin/env node
// Adds jobs to a BullMQ queue, and then runs them, 50 at a time. Prints the seconds of both steps.
//
// usage: bullmq.mjs PORT JOBS
import { Queue, Worker } from "bullmq";
import Redis from "ioredis";

const AT_ONCE = 50;
const [port, jobs] = process.argv.slice(2).map(Number);
const connection = new Redis(port, "127.0.0.1", { maxRetriesPerRequest: null });

async function secondsOf(step) {
  const start = performance.now();
  await step();
  return (performance.now() - start) / 1000;
}

async function add() {
  for (let first = 0; first < jobs; first += AT_ONCE) {
    const mails = Array.from({ length: Math.min(AT_ONCE, jobs - first) }, (_, i) => ({
      name: "send",
      data: { to: `user${first + i}@example.org`, text: "x".repeat(200) },
      opts: { removeOnComplete: 1000 },
    }));
    await queue.addBulk(mails);
  }
}

function run() {
  let left = jobs;
  return new Promise((resolve, reject) => {
    worker.on("completed", () => --left === 0 && resolve());
    worker.on("error", reject);
    worker.run().catch(reject);
  });
}

const queue = new Queue("mail", { connection });
const worker = new Worker("mail", async () => {}, { connection, concurrency: AT_ONCE, autorun: false });
await Promise.all([queue.waitUntilReady(), worker.waitUntilReady()]);
console.log(await secondsOf(add), await secondsOf(run));
process.exit(0);
