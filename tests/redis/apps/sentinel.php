<?php
// A client for sentinel_clients_test.py.
require 'Predis/autoload.php';

$client = new Predis\Client(
    array_map(fn ($address) => "tcp://$address", explode(',', getenv('SENTINELS'))),
    ['replication' => 'sentinel', 'service' => getenv('MASTER'), 'parameters' => ['password' => getenv('PASSWORD')]]
);
$client->getConnection()->setUpdateSentinels(true);
for (;; usleep(100000)) {
    try {
        echo $client->incr(getenv('COUNTER')) . "\n";
    } catch (Predis\PredisException $error) {
        fwrite(STDERR, "Predis: {$error->getMessage()}\n");
    }
}
