# What both services give up. A module adds what it needs, and gives the reason beside it.
{
  DynamicUser = true;
  NoNewPrivileges = true;
  # Not "always": a gateway that ended by `gateway leave` must stay stopped.
  Restart = "on-failure";
  RestartSec = 1;
  UMask = "0077";

  LockPersonality = true;
  MemoryDenyWriteExecute = true;
  PrivateDevices = true;
  PrivateMounts = true;
  PrivateTmp = true;
  ProtectClock = true;
  ProtectControlGroups = true;
  ProtectHostname = true;
  ProtectKernelLogs = true;
  ProtectKernelModules = true;
  ProtectKernelTunables = true;
  ProtectSystem = "strict";
  RemoveIPC = true;
  RestrictNamespaces = true;
  RestrictRealtime = true;
  RestrictSUIDSGID = true;
  SystemCallArchitectures = "native";
  SystemCallErrorNumber = "EPERM";
}
