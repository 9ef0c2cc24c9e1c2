<?php
// A producer and a worker of Symfony Messenger. Each handled message adds a line to $RUNS.
//
// usage: messenger.php work CONSUMER
//        messenger.php send FIRST END      prints each number that the transport has acknowledged
require 'Symfony/Component/Messenger/autoload.php';
require 'Symfony/Component/Messenger/Bridge/Redis/autoload.php';

use Symfony\Component\Messenger\Bridge\Redis\Transport\RedisTransportFactory;
use Symfony\Component\Messenger\Envelope;
use Symfony\Component\Messenger\Handler\HandlersLocator;
use Symfony\Component\Messenger\MessageBus;
use Symfony\Component\Messenger\Middleware\HandleMessageMiddleware;
use Symfony\Component\Messenger\Transport\Serialization\PhpSerializer;
use Symfony\Component\Messenger\Worker;

class Job
{
    public function __construct(public int $number)
    {
    }
}

function transport($consumer = 'producer')
{
    $options = ['delete_after_ack' => true, 'redeliver_timeout' => 1000 * getenv('REQUEUE_S'), 'claim_interval' => 1];
    return (new RedisTransportFactory())
        ->createTransport(getenv('REDIS_URL') . "/messenger/workers/$consumer", $options, new PhpSerializer());
}

if ($argv[1] === 'work') {
    $record = fn (Job $job) => file_put_contents(getenv('RUNS'), "$job->number\n", FILE_APPEND);
    $bus = new MessageBus([new HandleMessageMiddleware(new HandlersLocator([Job::class => [$record]]))]);
    (new Worker(['jobs' => transport($argv[2])], $bus))->run(['sleep' => 50000]);
    exit;
}
for ($number = (int) $argv[2]; $number < $argv[3]; ++$number) {
    try {
        ($transport ??= transport())->send(new Envelope(new Job($number)));
        echo "$number\n";
        usleep(20000);
    } catch (Exception) {
        $transport = null;
        usleep(500000);
    }
}
