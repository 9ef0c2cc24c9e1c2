// Tests a queue, a limiter and a chat for Node.js, with clients at both nodes.
import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import { test } from "node:test";
import { createAdapter, createShardedAdapter } from "@socket.io/redis-adapter";
import { FlowProducer, Queue, QueueEvents, Worker } from "bullmq";
import Redis from "ioredis";
import { RateLimiterRedis } from "rate-limiter-flexible";
import { createClient } from "redis";
import { Server } from "socket.io";
import { io } from "socket.io-client";

const limits = { timeout: 120_000 };
const nodes = ["A", "B"];
const address = (node) => ({ host: "127.0.0.1", port: Number(process.env[`REDIS_PORT_${node}`]) });
const range = (count) => [...Array(count).keys()];

function closeAfter(t, object) {
  t.after(() => object.close());
  return object;
}

test("BullMQ runs jobs with delays, retries, priorities and children", limits, async (t) => {
  const runs = [];
  async function run(job) {
    runs.push(job.name);
    if (job.name === "flaky" && job.attemptsMade < 2) throw new Error("try again");
    if (job.name === "parent") return Object.values(await job.getChildrenValues());
    return { data: job.data, waited: Date.now() - job.timestamp };
  }
  const events = closeAfter(t, new QueueEvents("mail", { connection: address("A"), lastEventId: "0" }));
  const queue = closeAfter(t, new Queue("mail", { connection: address("B") }));
  for (const node of nodes) closeAfter(t, new Worker("mail", run, { connection: address(node), concurrency: 4 }));
  const finish = async (job) => (await job).waitUntilFinished(events);
  events.setMaxListeners(0);
  queue.setMaxListeners(0);

  const jobs = await queue.addBulk(range(200).map((i) => ({ name: `${i}`, data: i, opts: { priority: i % 3 } })));
  assert.deepEqual((await Promise.all(jobs.map(finish))).map((result) => result.data), range(200));
  assert.equal(runs.length, 200);
  assert.ok((await finish(queue.add("delayed", 0, { delay: 500 }))).waited >= 500);
  await finish(queue.add("flaky", 0, { attempts: 3, backoff: 50 }));
  assert.equal(runs.filter((name) => name === "flaky").length, 3);
  const flows = closeAfter(t, new FlowProducer({ connection: address("A") }));
  const children = range(2).map((data) => ({ name: "child", queueName: "mail", data }));
  assert.equal((await finish((await flows.add({ name: "parent", queueName: "mail", children })).job)).length, 2);
});

test("rate-limiter-flexible passes exactly 5 of 1000 attempts", limits, async (t) => {
  const limiters = nodes.map((node) => {
    const storeClient = new Redis(address(node));
    t.after(() => storeClient.disconnect());
    return new RateLimiterRedis({ storeClient, points: 5, duration: 3600 });
  });
  const results = await Promise.allSettled(range(1000).map((i) => limiters[i % 2].consume("login")));
  assert.equal(results.filter((result) => result.status === "fulfilled").length, 5);
  assert.deepEqual(results.filter((result) => result.reason instanceof Error), []);
});

for (const adapterOf of [createAdapter, createShardedAdapter]) {
  test(`socket.io reaches the clients of another server with ${adapterOf.name}`, limits, async (t) => {
    const hosts = [];
    for (const node of nodes) {
      const connect = () => createClient({ socket: { ...address(node), connectTimeout: limits.timeout } }).connect();
      const [publisher, subscriber] = [await connect(), await connect()];
      const http = createServer().listen(0, "127.0.0.1");
      await once(http, "listening");
      const server = new Server(http, { adapter: adapterOf(publisher, subscriber) });
      const client = io(`http://127.0.0.1:${http.address().port}`, { transports: ["websocket"] });
      t.after(async () => {
        client.close();
        await server.close();
        await Promise.all([publisher.close(), subscriber.close()]);
      });
      await new Promise((resolve) => client.once("connect", resolve));
      await subscriber.ping();
      hosts.push({ server, client });
    }
    assert.equal((await hosts[0].server.fetchSockets()).length, 2);
    const arrivals = hosts.map(({ client }) => new Promise((resolve) => client.once("chat", resolve)));
    hosts[1].server.emit("chat", "hello");
    assert.deepEqual(await Promise.all(arrivals), ["hello", "hello"]);
  });
}
