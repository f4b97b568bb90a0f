# Print an optspec for argparse to handle cmd's options that are independent of any subcommand.
function __fish_probe_global_optspecs
    string join \n c/config= socket= state= log-root= link-root= containers= files= exclude= start-at= max-age= hz= window= no-cpu no-logs no-tables no-languages rows-mib= off-cpu-ms= group= peer-uid= peer-group= log-format= h/help V/version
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

complete -c probe -n "__fish_probe_needs_command" -s c -l config -d 'Path of the YAML configuration file' -r -F
complete -c probe -n "__fish_probe_needs_command" -l socket -d 'Path of the Unix socket that the gateway connects to [default: /run/bulkhead/probe.sock]' -r -F
complete -c probe -n "__fish_probe_needs_command" -l state -d 'Directory that stores the read positions of log files [default: $STATE_DIRECTORY, else /var/lib/bulkhead-probe]' -r -F
complete -c probe -n "__fish_probe_needs_command" -l log-root -d 'Directory that contains pod logs. Can be repeated [default: /var/log/pods, while the gateway has `logs.pods`]' -r -F
complete -c probe -n "__fish_probe_needs_command" -l link-root -d 'Directory into which links below a log root may point, such as /var/lib/docker/containers. Can be repeated' -r -F
complete -c probe -n "__fish_probe_needs_command" -l containers -d 'Read the logs of the containers in DIR, as the set `docker`. Without DIR, this is /var/lib/docker/containers. Podman\'s is /var/lib/containers/storage/overlay-containers. Can be repeated' -r -F
complete -c probe -n "__fish_probe_needs_command" -l files -d 'Read the log files that match GLOB, under the name NAME. Can be repeated' -r
complete -c probe -n "__fish_probe_needs_command" -l exclude -d 'Skip the files of NAME, or of `pods`, that match GLOB. Can be repeated' -r
complete -c probe -n "__fish_probe_needs_command" -l start-at -d 'Where to start in the files that exist when NAME, or `pods`, is first seen: at the `beginning` (the default) or at the `end`. Can be repeated' -r
complete -c probe -n "__fish_probe_needs_command" -l max-age -d 'Skip the content of new files of NAME, or of `pods`, that were not modified for AGE, such as 12h or 7d. Can be repeated' -r
complete -c probe -n "__fish_probe_needs_command" -l hz -d 'Samples per second on each CPU [default: 97]' -r
complete -c probe -n "__fish_probe_needs_command" -l window -d 'Length of one profile, from 1s to 60s [default: 15s]' -r
complete -c probe -n "__fish_probe_needs_command" -l rows-mib -d 'Size of the unwind table in MiB [default: 32]' -r
complete -c probe -n "__fish_probe_needs_command" -l off-cpu-ms -d 'Also profile off-CPU time, counting sleeps of at least N milliseconds' -r
complete -c probe -n "__fish_probe_needs_command" -l group -d 'Name or ID of a group whose files a probe that starts as root may read, such as adm. Can be repeated' -r
complete -c probe -n "__fish_probe_needs_command" -l peer-uid -d 'ID of the user that may connect to the socket' -r
complete -c probe -n "__fish_probe_needs_command" -l peer-group -d 'Name or ID of the group whose members may connect to the socket' -r
complete -c probe -n "__fish_probe_needs_command" -l log-format -d 'Format of the process log on standard error' -r -f -a "auto\t'Text if standard error is a terminal, otherwise JSON'
text\t'Human-readable text'
json\t'One JSON object per line'"
complete -c probe -n "__fish_probe_needs_command" -l no-cpu -d 'Disable CPU profiling'
complete -c probe -n "__fish_probe_needs_command" -l no-logs -d 'Do not read log files'
complete -c probe -n "__fish_probe_needs_command" -l no-tables -d 'Unwind stacks with frame pointers only, without .eh_frame tables'
complete -c probe -n "__fish_probe_needs_command" -l no-languages -d 'Do not resolve Python, Java, JavaScript, PHP, Ruby and .NET function names. The probe then reads only stacks from process memory'
complete -c probe -n "__fish_probe_needs_command" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c probe -n "__fish_probe_needs_command" -s V -l version -d 'Print version'
complete -c probe -n "__fish_probe_needs_command" -f -a "run" -d 'Run the probe in the foreground (the default command)'
complete -c probe -n "__fish_probe_needs_command" -f -a "doctor" -d 'Check that this machine and user meet the probe\'s requirements, and print a fix for each failed check. Exits with 1 if a check fails'
complete -c probe -n "__fish_probe_needs_command" -f -a "prepare" -d 'Set the owners of directories, lower kernel settings, and make directories of containers readable. Run it as root before the probe starts, for example in an init container'
complete -c probe -n "__fish_probe_needs_command" -f -a "help" -d 'Print this message or the help of the given subcommand(s)'
complete -c probe -n "__fish_probe_using_subcommand run" -s c -l config -d 'Path of the YAML configuration file' -r -F
complete -c probe -n "__fish_probe_using_subcommand run" -l socket -d 'Path of the Unix socket that the gateway connects to [default: /run/bulkhead/probe.sock]' -r -F
complete -c probe -n "__fish_probe_using_subcommand run" -l state -d 'Directory that stores the read positions of log files [default: $STATE_DIRECTORY, else /var/lib/bulkhead-probe]' -r -F
complete -c probe -n "__fish_probe_using_subcommand run" -l log-root -d 'Directory that contains pod logs. Can be repeated [default: /var/log/pods, while the gateway has `logs.pods`]' -r -F
complete -c probe -n "__fish_probe_using_subcommand run" -l link-root -d 'Directory into which links below a log root may point, such as /var/lib/docker/containers. Can be repeated' -r -F
complete -c probe -n "__fish_probe_using_subcommand run" -l containers -d 'Read the logs of the containers in DIR, as the set `docker`. Without DIR, this is /var/lib/docker/containers. Podman\'s is /var/lib/containers/storage/overlay-containers. Can be repeated' -r -F
complete -c probe -n "__fish_probe_using_subcommand run" -l files -d 'Read the log files that match GLOB, under the name NAME. Can be repeated' -r
complete -c probe -n "__fish_probe_using_subcommand run" -l exclude -d 'Skip the files of NAME, or of `pods`, that match GLOB. Can be repeated' -r
complete -c probe -n "__fish_probe_using_subcommand run" -l start-at -d 'Where to start in the files that exist when NAME, or `pods`, is first seen: at the `beginning` (the default) or at the `end`. Can be repeated' -r
complete -c probe -n "__fish_probe_using_subcommand run" -l max-age -d 'Skip the content of new files of NAME, or of `pods`, that were not modified for AGE, such as 12h or 7d. Can be repeated' -r
complete -c probe -n "__fish_probe_using_subcommand run" -l hz -d 'Samples per second on each CPU [default: 97]' -r
complete -c probe -n "__fish_probe_using_subcommand run" -l window -d 'Length of one profile, from 1s to 60s [default: 15s]' -r
complete -c probe -n "__fish_probe_using_subcommand run" -l rows-mib -d 'Size of the unwind table in MiB [default: 32]' -r
complete -c probe -n "__fish_probe_using_subcommand run" -l off-cpu-ms -d 'Also profile off-CPU time, counting sleeps of at least N milliseconds' -r
complete -c probe -n "__fish_probe_using_subcommand run" -l group -d 'Name or ID of a group whose files a probe that starts as root may read, such as adm. Can be repeated' -r
complete -c probe -n "__fish_probe_using_subcommand run" -l peer-uid -d 'ID of the user that may connect to the socket' -r
complete -c probe -n "__fish_probe_using_subcommand run" -l peer-group -d 'Name or ID of the group whose members may connect to the socket' -r
complete -c probe -n "__fish_probe_using_subcommand run" -l log-format -d 'Format of the process log on standard error' -r -f -a "auto\t'Text if standard error is a terminal, otherwise JSON'
text\t'Human-readable text'
json\t'One JSON object per line'"
complete -c probe -n "__fish_probe_using_subcommand run" -l no-cpu -d 'Disable CPU profiling'
complete -c probe -n "__fish_probe_using_subcommand run" -l no-logs -d 'Do not read log files'
complete -c probe -n "__fish_probe_using_subcommand run" -l no-tables -d 'Unwind stacks with frame pointers only, without .eh_frame tables'
complete -c probe -n "__fish_probe_using_subcommand run" -l no-languages -d 'Do not resolve Python, Java, JavaScript, PHP, Ruby and .NET function names. The probe then reads only stacks from process memory'
complete -c probe -n "__fish_probe_using_subcommand run" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c probe -n "__fish_probe_using_subcommand doctor" -s c -l config -d 'Path of the YAML configuration file' -r -F
complete -c probe -n "__fish_probe_using_subcommand doctor" -l socket -d 'Path of the Unix socket that the gateway connects to [default: /run/bulkhead/probe.sock]' -r -F
complete -c probe -n "__fish_probe_using_subcommand doctor" -l state -d 'Directory that stores the read positions of log files [default: $STATE_DIRECTORY, else /var/lib/bulkhead-probe]' -r -F
complete -c probe -n "__fish_probe_using_subcommand doctor" -l log-root -d 'Directory that contains pod logs. Can be repeated [default: /var/log/pods, while the gateway has `logs.pods`]' -r -F
complete -c probe -n "__fish_probe_using_subcommand doctor" -l link-root -d 'Directory into which links below a log root may point, such as /var/lib/docker/containers. Can be repeated' -r -F
complete -c probe -n "__fish_probe_using_subcommand doctor" -l containers -d 'Read the logs of the containers in DIR, as the set `docker`. Without DIR, this is /var/lib/docker/containers. Podman\'s is /var/lib/containers/storage/overlay-containers. Can be repeated' -r -F
complete -c probe -n "__fish_probe_using_subcommand doctor" -l files -d 'Read the log files that match GLOB, under the name NAME. Can be repeated' -r
complete -c probe -n "__fish_probe_using_subcommand doctor" -l exclude -d 'Skip the files of NAME, or of `pods`, that match GLOB. Can be repeated' -r
complete -c probe -n "__fish_probe_using_subcommand doctor" -l start-at -d 'Where to start in the files that exist when NAME, or `pods`, is first seen: at the `beginning` (the default) or at the `end`. Can be repeated' -r
complete -c probe -n "__fish_probe_using_subcommand doctor" -l max-age -d 'Skip the content of new files of NAME, or of `pods`, that were not modified for AGE, such as 12h or 7d. Can be repeated' -r
complete -c probe -n "__fish_probe_using_subcommand doctor" -l hz -d 'Samples per second on each CPU [default: 97]' -r
complete -c probe -n "__fish_probe_using_subcommand doctor" -l window -d 'Length of one profile, from 1s to 60s [default: 15s]' -r
complete -c probe -n "__fish_probe_using_subcommand doctor" -l rows-mib -d 'Size of the unwind table in MiB [default: 32]' -r
complete -c probe -n "__fish_probe_using_subcommand doctor" -l off-cpu-ms -d 'Also profile off-CPU time, counting sleeps of at least N milliseconds' -r
complete -c probe -n "__fish_probe_using_subcommand doctor" -l group -d 'Name or ID of a group whose files a probe that starts as root may read, such as adm. Can be repeated' -r
complete -c probe -n "__fish_probe_using_subcommand doctor" -l peer-uid -d 'ID of the user that may connect to the socket' -r
complete -c probe -n "__fish_probe_using_subcommand doctor" -l peer-group -d 'Name or ID of the group whose members may connect to the socket' -r
complete -c probe -n "__fish_probe_using_subcommand doctor" -l log-format -d 'Format of the process log on standard error' -r -f -a "auto\t'Text if standard error is a terminal, otherwise JSON'
text\t'Human-readable text'
json\t'One JSON object per line'"
complete -c probe -n "__fish_probe_using_subcommand doctor" -l json -d 'Print the results as a JSON array instead of a table'
complete -c probe -n "__fish_probe_using_subcommand doctor" -l no-cpu -d 'Disable CPU profiling'
complete -c probe -n "__fish_probe_using_subcommand doctor" -l no-logs -d 'Do not read log files'
complete -c probe -n "__fish_probe_using_subcommand doctor" -l no-tables -d 'Unwind stacks with frame pointers only, without .eh_frame tables'
complete -c probe -n "__fish_probe_using_subcommand doctor" -l no-languages -d 'Do not resolve Python, Java, JavaScript, PHP, Ruby and .NET function names. The probe then reads only stacks from process memory'
complete -c probe -n "__fish_probe_using_subcommand doctor" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c probe -n "__fish_probe_using_subcommand prepare" -l folder -d 'Make user UID the owner of directory DIR, and create DIR if it is missing. Can be repeated' -r
complete -c probe -n "__fish_probe_using_subcommand prepare" -l at-most -d 'Lower the kernel setting in FILE to N if it is higher, for example /proc/sys/kernel/perf_event_paranoid=2. Can be repeated' -r
complete -c probe -n "__fish_probe_using_subcommand prepare" -l user -d 'Name or ID of the probe\'s user. The directories of --containers or --config are mounted read-only for this user below /run/bulkhead-containers, and earlier mounts there are removed' -r
complete -c probe -n "__fish_probe_using_subcommand prepare" -l containers -d 'Directory of Docker\'s or Podman\'s containers [default without DIR: /var/lib/docker/containers]. Can be repeated' -r -F
complete -c probe -n "__fish_probe_using_subcommand prepare" -s c -l config -d 'The probe\'s configuration file, whose `logs.containers` applies without --containers' -r -F
complete -c probe -n "__fish_probe_using_subcommand prepare" -l wait -d 'Keep running until each directory of containers exists and is mounted. The probe can start in the meantime'
complete -c probe -n "__fish_probe_using_subcommand prepare" -s h -l help -d 'Print help'
complete -c probe -n "__fish_probe_using_subcommand help; and not __fish_seen_subcommand_from run doctor prepare help" -f -a "run" -d 'Run the probe in the foreground (the default command)'
complete -c probe -n "__fish_probe_using_subcommand help; and not __fish_seen_subcommand_from run doctor prepare help" -f -a "doctor" -d 'Check that this machine and user meet the probe\'s requirements, and print a fix for each failed check. Exits with 1 if a check fails'
complete -c probe -n "__fish_probe_using_subcommand help; and not __fish_seen_subcommand_from run doctor prepare help" -f -a "prepare" -d 'Set the owners of directories, lower kernel settings, and make directories of containers readable. Run it as root before the probe starts, for example in an init container'
complete -c probe -n "__fish_probe_using_subcommand help; and not __fish_seen_subcommand_from run doctor prepare help" -f -a "help" -d 'Print this message or the help of the given subcommand(s)'
