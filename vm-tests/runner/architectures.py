"""What differs between the guests' architectures, which have Debian's names. The host is always amd64."""

import os
from typing import NamedTuple

# Set this to "kvm" if the host supports it. It is not detected, because some machines advertise KVM but cannot run it.
ACCELERATOR = os.environ.get("BULKHEAD_VM_ACCELERATOR", "tcg")


class Architecture(NamedTuple):
    name: str
    qemu: str
    console: str
    strip: str


AMD64 = Architecture("amd64", f"qemu-system-x86_64 -machine q35 -accel {ACCELERATOR} -cpu max", "ttyS0", "strip")
# Return addresses are signed as on recent hardware. The architecture's own algorithm is much slower to emulate, and so
# are scalable vectors, which the C library would use for every copy.
ARM64 = Architecture(
    "arm64",
    "qemu-system-aarch64 -machine virt -accel tcg -cpu max,pauth-impdef=on,sve=off,sme=off",
    "ttyAMA0",
    "aarch64-linux-gnu-strip",
)
BY_NAME = {architecture.name: architecture for architecture in (AMD64, ARM64)}
