// Tests ioredis, node-redis and the store of connect-redis with their default settings. cable_test.py tests Express.
import assert from "node:assert/strict";
import { once } from "node:events";
import { describe, test } from "node:test";
import { RedisStore } from "connect-redis";
import Redis from "ioredis";
import { createClient, createClientPool, WatchError } from "redis";

const limits = { timeout: 120_000 };
const url = (node, database = 0) => `redis://127.0.0.1:${process.env[`REDIS_PORT_${node}`]}/${database}`;
const range = (count) => [...Array(count).keys()];

describe("ioredis", limits, () => {
  function connect(t, node, database) {
    const client = new Redis(url(node, database));
    t.after(() => client.disconnect());
    return client;
  }

  test("any bytes arrive at the other node", async (t) => {
    const [a, b] = [connect(t, "A"), connect(t, "B")];
    const everyByte = Buffer.from(range(256));
    assert.equal(await a.set(everyByte, everyByte, "EX", 3600, "NX"), "OK");
    assert.equal(await a.wait(1, 0), 1);
    assert.deepEqual(await b.getBuffer(everyByte), everyByte);
    assert.equal(await b.quit(), "OK");
  });

  test("a hash is read as an object, and as a stream", async (t) => {
    const client = connect(t, "A");
    const profile = Object.fromEntries(range(200).map((i) => [`setting${i}`, `${i}`]));
    assert.equal(await client.hset("profile", profile), 200);
    assert.deepEqual(await client.hgetall("profile"), profile);
    const words = (await client.hscanStream("profile").toArray()).flat();
    assert.deepEqual(new Set(words), new Set(Object.entries(profile).flat()));
  });

  test("a pipeline reads its own writes", async (t) => {
    const pipeline = connect(t, "A").pipeline();
    for (const i of range(500)) pipeline.set("k", i).get("k");
    assert.deepEqual(await pipeline.exec(), range(500).flatMap((i) => [[null, "OK"], [null, `${i}`]]));
  });

  test("an error in a transaction fails only its command", async (t) => {
    const replies = await connect(t, "A").multi().set("text", "x").incr("text").incr("n").pexpire("n", 9e6).exec();
    assert.match(replies[1][0].message, /not an integer/);
    assert.deepEqual(replies.toSpliced(1, 1), [[null, "OK"], [null, 1], [null, 1]]);
  });

  test("a change of a watched key aborts a transaction", async (t) => {
    const [first, second] = [connect(t, "A"), connect(t, "A")];
    await first.watch("owner");
    await second.set("owner", "second");
    assert.equal(await first.multi().set("owner", "first").exec(), null);
    assert.equal(await first.get("owner"), "second");
  });

  test("a scan stream finds the matching keys of its database", async (t) => {
    await connect(t, "A").set("user:elsewhere", "");
    const client = connect(t, "A", 1);
    const users = range(200).map((i) => `user:${i}`);
    await client.mset([...users, "other"].flatMap((key) => [key, ""]));
    assert.deepEqual(new Set((await client.scanStream({ match: "user:*" }).toArray()).flat()), new Set(users));
  });

  test("a subscriber hears of writes at the other node", async (t) => {
    const subscriber = connect(t, "B");
    await subscriber.config("SET", "notify-keyspace-events", "KEA");
    assert.equal(await subscriber.psubscribe("__keyspace@0__:config:*"), 1);
    const message = once(subscriber, "pmessage");
    await connect(t, "A").set("config:mode", "on");
    assert.deepEqual(await message, ["__keyspace@0__:config:*", "__keyspace@0__:config:mode", "set"]);
    assert.equal(await subscriber.punsubscribe(), 0);
    assert.equal(await subscriber.get("config:mode"), "on");
  });
});

describe("node-redis", limits, () => {
  async function connect(t, node, create = createClient) {
    const client = create({ url: url(node, 2) });
    t.after(() => client.destroy());
    await client.connect();
    return client;
  }

  test("concurrent commands of one client are answered in order", async (t) => {
    const client = await connect(t, "A");
    assert.deepEqual(await Promise.all(range(500).map(() => client.incr("hits"))), range(500).map((i) => i + 1));
  });

  test("a transaction fills a cart and a set", async (t) => {
    const client = await connect(t, "A");
    await client.multi().hSet("cart", { milk: 1 }).hIncrBy("cart", "apples", 2).sAdd("tags", ["a", "b"]).exec();
    assert.deepEqual({ ...(await client.hGetAll("cart")) }, { apples: "2", milk: "1" });
    assert.deepEqual(new Set(await client.sMembers("tags")), new Set(["a", "b"]));
  });

  test("a pool loses no optimistic update", async (t) => {
    const pool = await connect(t, "A", createClientPool);
    async function appendDigit(client) {
      await client.watch("digits");
      const digits = (await client.get("digits")) ?? "";
      try {
        await client.multi().set("digits", `${digits}1`).exec();
      } catch (error) {
        if (!(error instanceof WatchError)) throw error;
        await appendDigit(client);
      }
    }
    await Promise.all(range(10).map(() => pool.execute(appendDigit)));
    assert.equal(await pool.strLen("digits"), 10);
  });

  test("a subscriber hears of writes at the other node, and can still read", async (t) => {
    const [a, b] = [await connect(t, "A"), await connect(t, "B")];
    await b.configSet("notify-keyspace-events", "KEA");
    let listener;
    const event = new Promise((resolve) => (listener = resolve));
    await b.subscribe("__keyspace@2__:job", listener);
    await a.set("job", "done");
    assert.equal(await event, "set");
    assert.equal(await b.get("job"), "done");
  });

  test("connect-redis lists and clears its sessions, and no other keys", async (t) => {
    const client = await connect(t, "A");
    const store = new RedisStore({ client });
    const ids = range(250).map((i) => `id${i}`);
    await client.set("unrelated", "kept");
    await Promise.all(ids.map((id) => store.set(id, { user: `user of ${id}` })));
    await store.destroy(ids.pop());
    assert.deepEqual(new Set(await store.ids()), new Set(ids));
    assert.deepEqual(new Set(await store.all()), new Set(ids.map((id) => ({ id, user: `user of ${id}` }))));
    await store.clear();
    assert.equal(await store.length(), 0);
    assert.equal(await client.get("unrelated"), "kept");
  });
});
