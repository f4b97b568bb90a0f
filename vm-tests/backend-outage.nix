# During a backend outage, the backlog grows on disk instead of in memory, and is delivered afterwards.
{
  name = "backend-outage";
  nodes.machine = ./nodes/appliance.nix;
  testScript = builtins.readFile ./backend-outage.py;
}
