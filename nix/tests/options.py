"""docs/nixos.md: every option of the modules, from their own descriptions.

`nix build .#options` makes the same list with NixOS's own tool.
"""

import re

from evaluator import ROOT

PAGE = ROOT / "docs" / "nixos.md"
HEAD = """# NixOS options

Written from the modules by `make nodes`; a test compares the two. In a flake, this machine shows itself on http://127.0.0.1:12345 with:

```nix
imports = [ bulkhead.nixosModules.default ];
services.bulkhead.enable = true;
```

`settings` is the configuration of [configuration.md](configuration.md): what is not listed here can be set all the same.

The web UI is at `http://127.0.0.1:12345/?token=TOKEN`; `sudo cat /var/lib/bulkhead/token` prints the token.
"""
TEXT = """
let
  evaluated = lib.evalModules { modules = [ %s/nixos-modules { _module = { check = false; args = { inherit pkgs; }; }; } ]; };
  shown = value: if value ? text then value.text else lib.generators.toPretty { } value;
in
map (option: {
  inherit (option) name description type;
  default = if option ? default then shown option.default else null;
  example = if option ? example then shown option.example else null;
}) (lib.filter (option: option.visible && !option.internal) (lib.optionAttrSetToDocList { inherit (evaluated.options.services) bulkhead; }))
"""


def page(nix):
    parts = [HEAD]
    for option in nix.value(TEXT % ROOT):
        description = option["description"]
        description = description if isinstance(description, str) else description["text"]
        parts.append(f"\n## {option['name']}\n\n{in_one_line(description)}\n\n- type: {option['type']}\n")
        for key in ("default", "example"):
            if option[key] is not None:
                text = in_one_line(option[key])
                parts.append(f"- {key}: {text if '`' in text else f'`{text}`'}\n")
    return "".join(parts)


def in_one_line(text):
    return re.sub(r"\s*\n\s*", " ", text.strip())
