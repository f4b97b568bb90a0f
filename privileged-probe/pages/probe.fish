# Print an optspec for argparse to handle cmd's options that are independent of any subcommand.
function __fish_probe_global_optspecs
    string join \n c/config= socket= state= log-root= files= hz= window= no-cpu no-logs no-tables no-languages rows-mib= off-cpu-ms= peer-uid= peer-group= log-format= h/help V/version
end

function __fish_probe_needs_command
    # Figure out if the current invocation already has a command.
    set -l cmd (commandline -opc)
    set -e cmd[1]
    argparse -s (__fish_probe_global_optspecs) -- $cmd 2>/dev/null
    or return
    if set -q argv[1]
        # Also print the command, so this can be used to figure out what it is.
        echo $argv[1]
        return 1
    end
    return 0
end

function __fish_probe_using_subcommand
    set -l cmd (__fish_probe_needs_command)
    test -z "$cmd"
    and return 1
    contains -- $cmd[1] $argv
end

complete -c probe -n "__fish_probe_needs_command" -s c -l config -d 'Configuration file (YAML)' -r -F
complete -c probe -n "__fish_probe_needs_command" -l socket -d 'Unix socket that the gateway connects to [default: /run/bulkhead/probe.sock]' -r -F
complete -c probe -n "__fish_probe_needs_command" -l state -d 'Folder for positions [default: $STATE_DIRECTORY, else /var/lib/bulkhead-probe]' -r -F
complete -c probe -n "__fish_probe_needs_command" -l log-root -d 'Folder of pod logs; may be repeated [default: /var/log/pods]' -r -F
complete -c probe -n "__fish_probe_needs_command" -l files -d 'Plain log files under a name; may be repeated' -r
complete -c probe -n "__fish_probe_needs_command" -l hz -d 'CPU samples a second and CPU [default: 97]' -r
complete -c probe -n "__fish_probe_needs_command" -l window -d 'Length of one window of stacks, 1s to 60s [default: 15s]' -r
complete -c probe -n "__fish_probe_needs_command" -l rows-mib -d 'Size of the unwind table in MiB [default: 32]' -r
complete -c probe -n "__fish_probe_needs_command" -l off-cpu-ms -d 'Also profile the time that threads sleep, counting sleeps of at least N milliseconds' -r
complete -c probe -n "__fish_probe_needs_command" -l peer-uid -d 'User id that may connect to the socket' -r
complete -c probe -n "__fish_probe_needs_command" -l peer-group -d 'Group (name or number) whose members may connect to the socket' -r
complete -c probe -n "__fish_probe_needs_command" -l log-format -d 'How to write the log on stderr: text, json, or by whether stderr is a terminal' -r -f -a "auto\t'Text on a terminal, JSON lines otherwise'
text\t'Text'
json\t'JSON lines'"
complete -c probe -n "__fish_probe_needs_command" -l no-cpu -d 'No CPU profiles'
complete -c probe -n "__fish_probe_needs_command" -l no-logs -d 'No log files'
complete -c probe -n "__fish_probe_needs_command" -l no-tables -d 'No unwinding by .eh_frame tables: frame pointers only'
complete -c probe -n "__fish_probe_needs_command" -l no-languages -d 'No names of Python, Java, JavaScript, PHP and Ruby functions: only stacks are read from processes'
complete -c probe -n "__fish_probe_needs_command" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c probe -n "__fish_probe_needs_command" -s V -l version -d 'Print version'
complete -c probe -n "__fish_probe_needs_command" -f -a "run" -d 'Run in the foreground (also without a verb)'
complete -c probe -n "__fish_probe_needs_command" -f -a "doctor" -d 'Check what this machine and this user offer, and explain how to get the rest; exit 1 if something is missing'
complete -c probe -n "__fish_probe_needs_command" -f -a "prepare" -d 'Once, as user 0, before the probe starts: give folders to their users, lower a kernel setting (Kubernetes\' init container)'
complete -c probe -n "__fish_probe_needs_command" -f -a "help" -d 'Print this message or the help of the given subcommand(s)'
complete -c probe -n "__fish_probe_using_subcommand run" -s c -l config -d 'Configuration file (YAML)' -r -F
complete -c probe -n "__fish_probe_using_subcommand run" -l socket -d 'Unix socket that the gateway connects to [default: /run/bulkhead/probe.sock]' -r -F
complete -c probe -n "__fish_probe_using_subcommand run" -l state -d 'Folder for positions [default: $STATE_DIRECTORY, else /var/lib/bulkhead-probe]' -r -F
complete -c probe -n "__fish_probe_using_subcommand run" -l log-root -d 'Folder of pod logs; may be repeated [default: /var/log/pods]' -r -F
complete -c probe -n "__fish_probe_using_subcommand run" -l files -d 'Plain log files under a name; may be repeated' -r
complete -c probe -n "__fish_probe_using_subcommand run" -l hz -d 'CPU samples a second and CPU [default: 97]' -r
complete -c probe -n "__fish_probe_using_subcommand run" -l window -d 'Length of one window of stacks, 1s to 60s [default: 15s]' -r
complete -c probe -n "__fish_probe_using_subcommand run" -l rows-mib -d 'Size of the unwind table in MiB [default: 32]' -r
complete -c probe -n "__fish_probe_using_subcommand run" -l off-cpu-ms -d 'Also profile the time that threads sleep, counting sleeps of at least N milliseconds' -r
complete -c probe -n "__fish_probe_using_subcommand run" -l peer-uid -d 'User id that may connect to the socket' -r
complete -c probe -n "__fish_probe_using_subcommand run" -l peer-group -d 'Group (name or number) whose members may connect to the socket' -r
complete -c probe -n "__fish_probe_using_subcommand run" -l log-format -d 'How to write the log on stderr: text, json, or by whether stderr is a terminal' -r -f -a "auto\t'Text on a terminal, JSON lines otherwise'
text\t'Text'
json\t'JSON lines'"
complete -c probe -n "__fish_probe_using_subcommand run" -l no-cpu -d 'No CPU profiles'
complete -c probe -n "__fish_probe_using_subcommand run" -l no-logs -d 'No log files'
complete -c probe -n "__fish_probe_using_subcommand run" -l no-tables -d 'No unwinding by .eh_frame tables: frame pointers only'
complete -c probe -n "__fish_probe_using_subcommand run" -l no-languages -d 'No names of Python, Java, JavaScript, PHP and Ruby functions: only stacks are read from processes'
complete -c probe -n "__fish_probe_using_subcommand run" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c probe -n "__fish_probe_using_subcommand doctor" -s c -l config -d 'Configuration file (YAML)' -r -F
complete -c probe -n "__fish_probe_using_subcommand doctor" -l socket -d 'Unix socket that the gateway connects to [default: /run/bulkhead/probe.sock]' -r -F
complete -c probe -n "__fish_probe_using_subcommand doctor" -l state -d 'Folder for positions [default: $STATE_DIRECTORY, else /var/lib/bulkhead-probe]' -r -F
complete -c probe -n "__fish_probe_using_subcommand doctor" -l log-root -d 'Folder of pod logs; may be repeated [default: /var/log/pods]' -r -F
complete -c probe -n "__fish_probe_using_subcommand doctor" -l files -d 'Plain log files under a name; may be repeated' -r
complete -c probe -n "__fish_probe_using_subcommand doctor" -l hz -d 'CPU samples a second and CPU [default: 97]' -r
complete -c probe -n "__fish_probe_using_subcommand doctor" -l window -d 'Length of one window of stacks, 1s to 60s [default: 15s]' -r
complete -c probe -n "__fish_probe_using_subcommand doctor" -l rows-mib -d 'Size of the unwind table in MiB [default: 32]' -r
complete -c probe -n "__fish_probe_using_subcommand doctor" -l off-cpu-ms -d 'Also profile the time that threads sleep, counting sleeps of at least N milliseconds' -r
complete -c probe -n "__fish_probe_using_subcommand doctor" -l peer-uid -d 'User id that may connect to the socket' -r
complete -c probe -n "__fish_probe_using_subcommand doctor" -l peer-group -d 'Group (name or number) whose members may connect to the socket' -r
complete -c probe -n "__fish_probe_using_subcommand doctor" -l log-format -d 'How to write the log on stderr: text, json, or by whether stderr is a terminal' -r -f -a "auto\t'Text on a terminal, JSON lines otherwise'
text\t'Text'
json\t'JSON lines'"
complete -c probe -n "__fish_probe_using_subcommand doctor" -l json -d 'One JSON array instead of a table'
complete -c probe -n "__fish_probe_using_subcommand doctor" -l no-cpu -d 'No CPU profiles'
complete -c probe -n "__fish_probe_using_subcommand doctor" -l no-logs -d 'No log files'
complete -c probe -n "__fish_probe_using_subcommand doctor" -l no-tables -d 'No unwinding by .eh_frame tables: frame pointers only'
complete -c probe -n "__fish_probe_using_subcommand doctor" -l no-languages -d 'No names of Python, Java, JavaScript, PHP and Ruby functions: only stacks are read from processes'
complete -c probe -n "__fish_probe_using_subcommand doctor" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c probe -n "__fish_probe_using_subcommand prepare" -l folder -d 'Folder that this user id gets for itself; made if it is missing; may be repeated' -r
complete -c probe -n "__fish_probe_using_subcommand prepare" -l at-most -d 'Kernel setting that may hold this number at most, such as kernel.perf_event_paranoid; may be repeated' -r
complete -c probe -n "__fish_probe_using_subcommand prepare" -s h -l help -d 'Print help'
complete -c probe -n "__fish_probe_using_subcommand help; and not __fish_seen_subcommand_from run doctor prepare help" -f -a "run" -d 'Run in the foreground (also without a verb)'
complete -c probe -n "__fish_probe_using_subcommand help; and not __fish_seen_subcommand_from run doctor prepare help" -f -a "doctor" -d 'Check what this machine and this user offer, and explain how to get the rest; exit 1 if something is missing'
complete -c probe -n "__fish_probe_using_subcommand help; and not __fish_seen_subcommand_from run doctor prepare help" -f -a "prepare" -d 'Once, as user 0, before the probe starts: give folders to their users, lower a kernel setting (Kubernetes\' init container)'
complete -c probe -n "__fish_probe_using_subcommand help; and not __fish_seen_subcommand_from run doctor prepare help" -f -a "help" -d 'Print this message or the help of the given subcommand(s)'
