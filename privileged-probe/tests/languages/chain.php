<?php
class Work {
    static function leaf($seed) {
        for ($i = 0; $i < 300000; $i++) $seed = ($seed * 31 + $i) & 0xffff;
        return $seed;
    }
}

function middle($seed) {
    return Work::leaf($seed) + 1;
}

function top() {
    return array_map('middle', [1, 2]);
}

while (true) top();
