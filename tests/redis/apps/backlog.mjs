// A BullMQ application that has kept all its finished jobs, and now sets removeOnComplete. Prints the numbers of
// completed and failed jobs before and after that change.
//
// usage: backlog.mjs FINISHED KEPT
import { setTimeout } from "node:timers/promises";
import { Queue, Worker } from "bullmq";
import Redis from "ioredis";

const [finished, kept] = process.argv.slice(2).map(Number);
const connection = new Redis(process.env.REDIS_URL, { maxRetriesPerRequest: null });
const queue = new Queue("mail", { connection });

async function run(count, opts) {
  for (let left = count; left > 0; left -= 1000) {
    await queue.addBulk(Array.from({ length: Math.min(left, 1000) }, (_, to) => ({ name: "hi", data: { to }, opts })));
  }
  // A worker fetches its 50 jobs one by one before it runs them or renews their locks. If each fetch waited for an
  // addBulk, the first locks would expire on a busy machine.
  const worker = new Worker("mail", async () => "sent", { connection, concurrency: 50 });
  worker.on("failed", (job, error) => console.error(error.message));
  while ((await queue.getJobCountByTypes("waiting", "active")) > 0) await setTimeout(100);
  await worker.close();
  console.log(await queue.getCompletedCount(), await queue.getFailedCount());
}

await run(finished, {});
await run(5, { removeOnComplete: kept });
await queue.close();
connection.disconnect();
