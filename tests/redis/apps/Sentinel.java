// A client for sentinel_clients_test.py. Its argument is "lettuce", "jedis" or "redisson".
import io.lettuce.core.RedisClient;
import java.util.Set;
import java.util.function.LongSupplier;
import org.redisson.Redisson;
import org.redisson.config.Config;
import redis.clients.jedis.JedisSentinelPool;

public class Sentinel {
  static final String SENTINELS = System.getenv("SENTINELS");
  static final String MASTER = System.getenv("MASTER");
  static final String PASSWORD = System.getenv("PASSWORD");
  static final String COUNTER = System.getenv("COUNTER");

  static LongSupplier lettuce() {
    var url = "redis-sentinel://" + PASSWORD + "@" + SENTINELS + "?sentinelMasterId=" + MASTER;
    var commands = RedisClient.create(url).connect().sync();
    return () -> commands.incr(COUNTER);
  }

  @SuppressWarnings("deprecation") // Existing applications use this pool.
  static LongSupplier jedis() {
    var pool = new JedisSentinelPool(MASTER, Set.of(SENTINELS.split(",")), PASSWORD);
    return () -> {
      try (var jedis = pool.getResource()) {
        return jedis.incr(COUNTER);
      }
    };
  }

  static LongSupplier redisson() {
    var config = new Config().setPassword(PASSWORD);
    var servers = config.useSentinelServers().setMasterName(MASTER);
    for (var address : SENTINELS.split(",")) servers.addSentinelAddress("redis://" + address);
    return Redisson.create(config).getAtomicLong(COUNTER)::incrementAndGet;
  }

  public static void main(String[] arguments) throws InterruptedException {
    var increment = switch (arguments[0]) {
      case "lettuce" -> lettuce();
      case "jedis" -> jedis();
      default -> redisson();
    };
    while (true) {
      try {
        System.out.println(increment.getAsLong());
      } catch (RuntimeException error) {
        System.err.println(arguments[0] + ": " + error);
      }
      Thread.sleep(100);
    }
  }
}
