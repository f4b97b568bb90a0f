"""Generates docs/reference/nixos.md from the descriptions of the modules' options.

`nix build .#options` generates the same list with NixOS's own tool.
"""

import re
import textwrap

from host import ROOT

PAGE = ROOT / "docs/reference/nixos.md"
HEAD = """# NixOS options

`make nodes` generates this page from the modules, and a test checks that it is current. To collect a machine's
telemetry and show it at http://127.0.0.1:12345, add this to its configuration in a flake:

```nix
imports = [ bulkhead.nixosModules.default ];
services.bulkhead.enable = true;
```

`settings` holds [the gateway's configuration](configuration.md). You can also set keys that are not listed here.

The web UI is at `http://127.0.0.1:12345/#token=TOKEN`; `sudo cat /var/lib/bulkhead/token` prints the token.
"""
TEXT = """
let
  evaluated = lib.evalModules {
    modules = [ %s/nixos-modules { _module = { check = false; args.pkgs = nixpkgs.legacyPackages.x86_64-linux; }; } ];
  };
  shown = value: if value ? text then value.text else lib.generators.toPretty { } value;
in
map (option: {
  inherit (option) name description type;
  default = if option ? default then shown option.default else null;
  example = if option ? example then shown option.example else null;
}) (lib.filter (option: option.visible && !option.internal)
  (lib.optionAttrSetToDocList { inherit (evaluated.options.services) bulkhead; }))
"""


def page(nix):
    parts = [HEAD]
    for option in nix.value(TEXT % ROOT):
        description = option["description"]
        description = description if isinstance(description, str) else description["text"]
        parts.append(f"\n## {option['name']}\n\n{wrapped(description)}\n\n- type: {option['type']}\n")
        for key in ("default", "example"):
            if option[key] is not None:
                text = in_one_line(option[key])
                parts.append(wrapped(f"- {key}: {text if '`' in text else f'`{text}`'}", "  ") + "\n")
    return "".join(parts)


def wrapped(text, indent=""):
    return textwrap.fill(
        in_one_line(text), 120, subsequent_indent=indent, break_long_words=False, break_on_hyphens=False
    )


def in_one_line(text):
    return re.sub(r"\s*\n\s*", " ", text.strip())
