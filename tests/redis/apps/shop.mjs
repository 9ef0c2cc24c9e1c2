// An ordinary Express application with login sessions and a counter in Redis. It prints its HTTP port.
//
// usage: node shop.mjs REDIS_URL
import { RedisStore } from "connect-redis";
import express from "express";
import session from "express-session";
import { createClient } from "redis";

const redis = createClient({ url: process.argv[2] });
redis.on("error", (error) => console.error(`Redis: ${error.message}`));
await redis.connect();

const app = express();
app.use(
  session({
    store: new RedisStore({ client: redis }),
    secret: "only for this test",
    resave: false,
    saveUninitialized: false,
    rolling: true,
    cookie: { maxAge: 60 * 60 * 1000 },
  }),
);

app.post("/login/:user", (request, response, next) => {
  request.session.user = request.params.user;
  request.session.save((error) => (error ? next(error) : response.send(request.sessionID)));
});

app.get("/me", (request, response) => response.send(request.session.user ?? "anonymous"));

app.post("/logout", (request, response, next) => {
  request.session.destroy((error) => (error ? next(error) : response.end()));
});

app.post("/likes", async (request, response) => response.json(await redis.incr("likes")));
app.get("/likes", async (request, response) => response.json(Number(await redis.get("likes"))));

const server = app.listen(0, "127.0.0.1", () => console.log(server.address().port));
