"""Follows several guides and the recipes, and checks the command reference and the index of the manual.

BULKHEAD_BIN_DIR holds gateway, probe and loadgen. BULKHEAD_PROMETHEUS is the path of Debian's Prometheus, which the
tutorial needs. BULKHEAD_REGENERATE=1 rewrites docs/reference/commands.md. BULKHEAD_MANUAL_SECONDS is how long to wait
for a command's documented output. page.py describes how a page marks its files and commands, and output.py how output
is compared.
"""
