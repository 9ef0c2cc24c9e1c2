<?php
// The actions of a PHP site with sessions and Laravel. Each result is a line in $RUNS.
//
// usage: site.php ACTION PORT COUNT
[, $action, $port, $count] = $argv;

function record($number)
{
    file_put_contents(getenv('RUNS'), "$number\n", FILE_APPEND);
}

class RecordJob
{
    public function fire($job, $number)
    {
        record($number);
        $job->delete();
    }
}

class MeasureJob extends RecordJob
{
    public function fire($job, $text)
    {
        parent::fire($job, strlen($text));
    }
}

function visit($port)
{
    ini_set('session.save_handler', 'redis');
    ini_set('session.save_path', "tcp://127.0.0.1:$port");
    ini_set('redis.session.locking_enabled', 1);
    ini_set('redis.session.lock_retries', -1);
    session_id('visitor');
    session_start();
    record($_SESSION['views'] = ($_SESSION['views'] ?? 0) + 1);
    session_write_close();
}

require 'Illuminate/autoload.php';
$app = new Illuminate\Container\Container();
$redis = new Illuminate\Redis\RedisManager($app, 'phpredis', ['default' => ['host' => '127.0.0.1', 'port' => $port]]);
$cache = new Illuminate\Cache\Repository(new Illuminate\Cache\RedisStore($redis));
$queue = new Illuminate\Queue\RedisQueue($redis, 'default', 'default', 3600);
$queue->setContainer($app);

for ($i = 0; $i < $count; ++$i) {
    match ($action) {
        'visit' => visit($port),
        'throttle' => $redis->throttle('api')->allow(5)->every(86400)->block(0)->then(fn () => record(1), fn () => 0),
        'hit' => record((new Illuminate\Cache\RateLimiter($cache))->hit('login', 3600)),
        'lock' => $cache->lock('lock', 600)->block(600, function () use ($cache) {
            $cache->forever('count', $cache->get('count', 0) + 1);
            record($cache->get('count'));
        }),
        'push' => $i % 10 == 0 ? $queue->later(1, 'RecordJob', $i) : $queue->push('RecordJob', $i),
        'push_due' => $queue->later(0, 'RecordJob', $i),
        'push_large' => $queue->push('MeasureJob', bin2hex(random_bytes(2_500_000))),
        'take' => ($queue->pop() ?? throw new Exception('the queue returns no job'))->fire(),
        'work' => ($job = $queue->pop()) ? $job->fire() : usleep(20000),
    };
}
