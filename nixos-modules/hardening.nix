# The restrictions that both services share. Each module adds the permissions that it needs, with the reason.
{
  DynamicUser = true;
  NoNewPrivileges = true;
  # "always" would restart a gateway that has exited because of `gateway leave`.
  Restart = "on-failure";
  RestartSec = 1;
  UMask = "0077";
  # A core dump would write tokens and unredacted records to the disk, and can take more than a gigabyte.
  LimitCORE = 0;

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
