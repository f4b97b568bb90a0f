"""Checks what running gateways deliver to backends that fail, reject or limit."""
