// Prints the messages of the channel "news".
import Redis from "ioredis";

// By default, ioredis subscribes again only when INFO says that the server is ready. Libraries switch that check off.
const subscriber = new Redis(process.env.REDIS_URL, { enableReadyCheck: false });
await subscriber.on("message", (_, message) => console.log(message)).subscribe("news");
