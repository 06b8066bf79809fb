<?php
// Stores an order and submits its task in one transaction: either both exist, or neither does.
declare(strict_types=1);

$order = (int) ($argv[1] ?? throw new InvalidArgumentException('usage: producer.php ORDER'));
$db = new PDO('pgsql:');
$db->beginTransaction();
try {
    $submit = $db->prepare("select rdq.submit('shop', 'charge', ?::json)");
    $submit->execute([json_encode(['order' => $order])]);
    $db->prepare('insert into orders (id) values (?)')->execute([$order]);
} catch (Throwable $error) {
    $db->rollBack();
    throw $error;
}
$db->commit();
echo "submitted {$submit->fetchColumn()}\n";
