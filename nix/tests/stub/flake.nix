# A stub of github:NixOS/nixpkgs with the real `lib` (copied next to this file), a few packages and a few NixOS options.
{
  description = "The parts of nixpkgs that Bulkhead uses, for offline evaluation";
  outputs =
    { self }:
    let
      lib = (import ./lib).extend (
        final: _: { nixosSystem = arguments: import ./nixos/eval-config.nix ({ lib = final; } // arguments); }
      );
    in
    {
      inherit lib;
      legacyPackages = lib.genAttrs [ "x86_64-linux" "aarch64-linux" ] (system: import ./. { inherit system; });
    };
}
