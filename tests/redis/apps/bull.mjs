// A Bull application with the default settings. Each run of a job adds a line to $RUNS.
//
// usage: bull.mjs           works
//        bull.mjs NUMBER    enqueues this number, with a short delay
import { appendFileSync } from "node:fs";
import Queue from "bull";

const queue = new Queue("jobs", process.env.REDIS_URL);
if (process.argv[2] === undefined) {
  queue.process(async (job) => appendFileSync(process.env.RUNS, `${job.data.number}\n`));
} else {
  await queue.add({ number: process.argv[2] }, { delay: 100 });
  await queue.close();
}
