<?php
// Logs to PHP's own error log, and then dies of an exception that has a cause.

function announce(string $event): void
{
    clearstatcache();
    file_put_contents('events', sprintf("%d %d %s\n", microtime(true) * 1000, filesize('log'), $event), FILE_APPEND);
}

function charge(int $order): void
{
    try {
        throw new LogicException('the cart is empty');
    } catch (LogicException $cause) {
        throw new RuntimeException("cannot charge order $order", 0, $cause);
    }
}

announce('info timed');
trigger_error('order 17 was placed without an error');
announce('warn timed');
echo $stock;
announce('fatal timed');
charge(18);
