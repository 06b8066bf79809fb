<?php
// Receives HTTP callbacks from rdq, and verifies their signatures as Standard Webhooks describes.
declare(strict_types=1);

const TOLERANCE_SECONDS = 300;

function isGenuine(string $key, array $server, string $body): bool
{
    [$id, $timestamp] = [$server['HTTP_WEBHOOK_ID'] ?? '', $server['HTTP_WEBHOOK_TIMESTAMP'] ?? ''];
    $expected = 'v1,' . base64_encode(hash_hmac('sha256', "$id.$timestamp.$body", $key, binary: true));
    $signatures = explode(' ', $server['HTTP_WEBHOOK_SIGNATURE'] ?? '');
    return preg_match('/\A\d+\z/', $timestamp) // or it could swallow the beginning of the body
        && abs(time() - (int) $timestamp) <= TOLERANCE_SECONDS
        && array_filter($signatures, fn ($signature) => hash_equals($expected, $signature));
}

http_response_code(500); // with display_errors, PHP would answer an error with 200, which means success
$key = base64_decode(preg_replace('/^whsec_/', '', getenv('WEBHOOK_SECRET') ?: ''));
if (strlen($key) < 24) {
    throw new RuntimeException('Set WEBHOOK_SECRET to whsec_ and at least 24 bytes in base64.');
}
$body = file_get_contents('php://input');
if (!isGenuine($key, $_SERVER, $body)) {
    http_response_code(401);
    exit;
}

// Do the work here, once for each webhook-id: a task may arrive again.
error_log(sprintf('received %s: %d bytes', $_SERVER['HTTP_WEBHOOK_ID'], strlen($body)));
http_response_code(204);
