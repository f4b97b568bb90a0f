"""The programs that are profiled. Each has a pattern of the calls that its stacks must show, outermost first."""

import glob
import os
import shutil
import stat
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

HERE = Path(__file__).resolve().parent
NATIVE = r"^_start;.*;main;middle\S*;leaf"
PYTHON = r"<module> \S+:20\);.*top \S+:16\);.+;\S*<lambda> .*;mittlere_größe \S+/chain.py:12\);.*leaf \S+:2\);.*sum_up"
JAVA = r"Chain.main;Chain.top;Chain\$\$Lambda.run;Chain.lambda\$top\$0;Chain.middle;Chain.leaf"
# Without AVX2 the JVM has no intrinsic for SHA-512.
INTRINSIC = ";sha512_implCompress" if "avx2" in Path("/proc/cpuinfo").read_text() else ""
DIGEST = f"Digest.main;Digest.hash;.*MessageDigest.digest.*{INTRINSIC}"
REGULAR_EXPRESSION = "function check(text) { return /(a+b+)*c/.test(text) }; for (;;) check('ab'.repeat(999))"
GO_INLINED = r"main.main \S+/inlined.go:16\);main.outer \S+:12\);main.inner \S+:[67]\)"
# Each build has an output file, the tool that it requires, and a shell command.
BUILDS = [
    ("c", "gcc", "gcc -O2 -fomit-frame-pointer -o c $SOURCE/chain.c"),
    ("c++", "g++", "g++ -O2 -fomit-frame-pointer -o c++ $SOURCE/chain.c"),
    ("liar", "gcc", "gcc -O1 -o liar $SOURCE/liar.c"),
    ("spawn", "gcc", "gcc -O2 -static -o spawn $SOURCE/spawn.c"),
    ("rust", "rustc", "rustc -O -o rust $SOURCE/chain.rs"),
    (
        "chain.dll",
        "dotnet",
        "cp -r $SOURCE/dotnet project &&"
        " DOTNET_CLI_TELEMETRY_OPTOUT=1 DOTNET_GENERATE_ASPNET_CERTIFICATE=0 DOTNET_NOLOGO=1"
        " dotnet build -v quiet -c Release --disable-build-servers --source . -o out project && cp out/chain.* .",
    ),
    ("situations", "gcc", "gcc -O2 -fomit-frame-pointer -o situations $SOURCE/situations.c"),
    (
        "protected",
        "gcc",
        "gcc -O2 -mbranch-protection=standard -o protected $SOURCE/chain.c 2>/dev/null ||"
        " gcc -O2 -fcf-protection -o protected $SOURCE/chain.c",
    ),
    ("inlined", "go", "go build -ldflags=-s -o inlined $SOURCE/inlined.go"),
    ("jit", "gcc", "gcc -o jit $SOURCE/jit.c"),
    (
        "debugdata",
        "xz",
        "objcopy --only-keep-debug c names && xz names && objcopy -S --add-section .gnu_debugdata=names.xz c debugdata",
    ),
    (
        "root/stripped",
        "gcc",
        "D=root/usr/lib/debug/.build-id/ab; mkdir -p $D"
        " && gcc -O2 -static -Wl,--build-id=0xabcdef01 -o $D/cdef01.debug $SOURCE/chain.c"
        " && objcopy -S $D/cdef01.debug root/stripped",
    ),
    ("go", "go", "go build -ldflags=-s -o go $SOURCE/chain.go"),
    ("mixed", "go", "CGO_ENABLED=1 go build -ldflags=-s -o mixed $SOURCE/mixed.go"),
    ("library", "gcc", "gcc -O2 -shared -fPIC -o libchain.so $SOURCE/chain.c && gcc -o library -L. -lchain"),
    ("Digest.class", "javac", "javac -nowarn -Xlint:-options --release 8 -d . $SOURCE/Digest.java"),
    ("Chain.class", "javac", "javac -nowarn -Xlint:-options --release 8 -d . $SOURCE/Chain.java"),
]


def calls(*functions: str) -> str:
    """Returns the pattern of direct calls, each of which may have a source line."""
    return r"( \S+)?;".join(functions)


def build(directory: Path) -> None:
    directory.chmod(0o755)
    for output, tool, script in BUILDS:
        if not (directory / output).exists() and shutil.which(tool):
            subprocess.run(script, shell=True, cwd=directory, check=True, env={**os.environ, "SOURCE": str(HERE)})


def runtimes(name: str) -> list[str]:
    """Returns the system's runtime and those in the directories that BULKHEAD_RUNTIMES matches.

    The probe's user must be able to read them.
    """
    directories = glob.glob(os.environ["BULKHEAD_RUNTIMES"]) if "BULKHEAD_RUNTIMES" in os.environ else []
    found = [shutil.which(name, path=path) for path in ["/usr/bin:/usr/local/bin", *sorted(directories)]]
    if name == "python3":
        found.append(own_python())
    return list(filter(None, found)) or [name]


def own_python() -> str | None:
    """Returns the interpreter of the tests, unless it is the system's or the probe's user cannot reach it."""
    path = Path(sys.executable).resolve()
    if path.is_relative_to("/usr"):
        return None
    if not all(parent.stat().st_mode & stat.S_IXOTH for parent in path.parents):
        print(f"SKIP profiles of {path}: the probe's user cannot enter its directory")
        return None
    return str(path)


def java_8_flags(java: str) -> list[str]:
    """Without these flags, the compiler of Java 8 records too few addresses of inlined methods."""
    is_8 = not (Path(java).resolve().parent.parent / "lib/modules").exists()
    return ["-XX:+UnlockDiagnosticVMOptions", "-XX:+DebugNonSafepoints"] if is_8 else []


def programs(directory: Path) -> Iterator[tuple[str, list[Any], Path, str]]:
    """Yields the name, the command, the required file and the pattern of each program."""
    for name, command, pattern in [
        ("C", ["c"], NATIVE),
        ("C in system calls", ["c", "1"], NATIVE),
        ("C with protected returns", ["protected"], NATIVE),
        ("C++", ["c++"], NATIVE),
        ("Rust", ["rust"], "^_start;.*;chain::main;chain::middle;chain::leaf"),
        ("C with .gnu_debugdata", ["debugdata"], NATIVE),
        ("C in a signal handler", ["situations", "signal"], "^_start;.*;main;.*;handler;middle;leaf"),
        ("Go, stripped", ["go"], calls("runtime.main", "main.main", "main.middle", "main.leaf")),
        ("Go with C and assembly", ["mixed"], "^" + calls("runtime.goexit", "runtime.main", "main.main", ".*sha512")),
        ("Go with inlined functions", ["inlined"], GO_INLINED),
    ]:
        yield name, [directory / command[0], *command[1:]], directory / command[0], pattern
    root = directory / "root"
    yield "C with a debug file", ["/usr/sbin/chroot", root, "/stripped"], root / "stripped", NATIVE
    for runtime, flags, script, pattern in [
        ("python3", [], "chain.py", PYTHON),
        ("java", [], None, JAVA),
        ("java", ["-Xint"], None, JAVA),
        # Inlined functions count as their caller.
        ("node", [], "chain.js", r"executeUserEntryPoint;.*\(anonymous\)"),
        ("node", ["--jitless"], "chain.js", r"\(anonymous\);top;.*\(anonymous\);middle;leaf"),
        ("node", ["-e", REGULAR_EXPRESSION], "chain.js", r";check;test;.*\(regular expression\)"),
        ("php", ["-n"], "chain.php", r"{main} \S+:17\);top \S+:14\);array_map;.*middle \S+:10\);Work::leaf"),
        ("ruby", ["--disable-gems"], "chain.rb", r"^<main>.*;top \S+/chain.rb:9\);.*block in top .*;middle .*;leaf"),
    ]:
        for path in runtimes(runtime):
            arguments = [HERE / script] if script else [*java_8_flags(path), "-cp", directory, "Chain"]
            required = Path(path) if script else directory / "Chain.class"
            yield " ".join([path, *flags[:1]]), [path, *flags, *arguments], required, pattern
    for path in runtimes("java"):
        command = [path, "-cp", str(directory), "Digest"]
        yield f"{path} in an intrinsic", command, directory / "Digest.class", DIGEST
    assembly = directory / "chain.dll"
    for path in runtimes("dotnet"):
        yield path, [path, assembly], assembly, "Chain.Main;Chain.Top;Chain.Middle;Chain.Leaf"
    for cipher in ("aes-256-gcm", "chacha20-poly1305"):
        speed = ["/usr/bin/openssl", "speed", "-seconds", "9999", "-bytes", "16384", "-evp", cipher]
        yield f"OpenSSL with {cipher}", speed, Path(speed[0]), "__libc_start_main;.*;EVP_"
    erlang = ["env", "ERL_FLAGS=+JPperf true +S 1", "escript", HERE / "chain.erl"]
    yield "Erlang with a map file", erlang, Path("/usr/bin/escript"), ":main/1;.*:middle/1;.*:leaf/2"
