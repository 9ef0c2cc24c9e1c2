// A BullMQ application, as a team would write it. Each run of a job adds a line to $RUNS.
//
// usage: jobs.mjs              works
//        jobs.mjs FIRST END    enqueues these numbers, and prints each one that the server has acknowledged
//
// With $DELAY_MS, each job is due after a random time up to that delay. With $IDS, its id is added to that file.
import { appendFileSync } from "node:fs";
import { setTimeout } from "node:timers/promises";
import { Queue, Worker } from "bullmq";
import Redis from "ioredis";

const connection = new Redis(process.env.REDIS_URL, { maxRetriesPerRequest: null }).on("error", () => {});
const [first, end] = process.argv.slice(2).map(Number);
if (end === undefined) {
  // A job without its data writes -1, which the test accepts only after a cut.
  const run = async (job) => appendFileSync(process.env.RUNS, `${job.data.number ?? -1}\n`);
  // After this time, the job of a worker that has lost its connection returns to the queue.
  const requeueMs = 1000 * process.env.REQUEUE_S;
  const stalls = { lockDuration: requeueMs, stalledInterval: requeueMs, maxStalledCount: 100 };
  new Worker("jobs", run, { connection, concurrency: 4, ...stalls }).on("error", console.error);
} else {
  const waitingMax = 10;
  const queue = new Queue("jobs", { connection }).on("error", console.error);
  for (let number = first; number < end; ++number) {
    const delay = Math.ceil(Math.random() * (process.env.DELAY_MS ?? 0));
    const job = await queue.add("record", { number }, { delay, removeOnComplete: true });
    if (process.env.IDS) appendFileSync(process.env.IDS, `${job.id}\n`);
    console.log(number);
    while ((await queue.getJobCountByTypes("waiting", "delayed")) > waitingMax) await setTimeout(100);
  }
  await queue.close();
  connection.disconnect();
}
