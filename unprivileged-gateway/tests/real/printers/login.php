<?php
// Prints a login with the password in its argument. test_secrets_in_logs.py describes the output.

class Login
{
    public function __construct(public string $user, private string $password, protected string $city) {}
}

function show(string $form, string $text): void
{
    echo "--- $form\n$text\n";
}

$password = $argv[1];
$fields = ['user' => 'alice', 'password' => $password, 'city' => 'vienna'];
foreach (['array' => $fields, 'object' => new Login(...$fields)] as $kind => $value) {
    show("print_r of an $kind", print_r($value, true));
    show("var_export of an $kind", var_export($value, true));
    show("serialize of an $kind", serialize($value));
    echo "--- var_dump of an $kind\n";
    var_dump($value);
}
show('JSON', json_encode($fields));
show('indented JSON', json_encode($fields, JSON_PRETTY_PRINT));
show('form', http_build_query($fields));
show('nested form', http_build_query(['login' => $fields]));
show('PDO', "pgsql:host=db;user=alice;password=$password;dbname=vienna");
show('URL', 'mysql://alice:' . rawurlencode($password) . '@db/vienna');
