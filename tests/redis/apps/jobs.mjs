// A BullMQ application, as a team would write it. Each run of a job adds a line to $RUNS.
//
// usage: jobs.mjs              works
//        jobs.mjs FIRST END    enqueues these numbers, and prints each one that the server has acknowledged
import { appendFileSync } from "node:fs";
import { Queue, Worker } from "bullmq";
import Redis from "ioredis";

const connection = new Redis(process.env.REDIS_URL, { maxRetriesPerRequest: null }).on("error", () => {});
const [first, end] = process.argv.slice(2).map(Number);
if (end === undefined) {
  // After a cut, a job that one side has finished and removed can run again without its data.
  const run = async (job) => appendFileSync(process.env.RUNS, `${job.data.number ?? -1}\n`);
  new Worker("jobs", run, { connection, concurrency: 4 }).on("error", console.error);
} else {
  const queue = new Queue("jobs", { connection }).on("error", console.error);
  for (let number = first; number < end; ++number) {
    await queue.add("record", { number }, { removeOnComplete: true });
    console.log(number);
  }
  await queue.close();
  connection.disconnect();
}
