"""Runs a node, a box and its core for days of a fast clock, each with a tenth of a core, on one small disk.

It checks every record and sum, and that memory, threads, descriptors, files and disk space level off. It needs root.
BULKHEAD_DAYS is the length of the run, and BULKHEAD_BACKLOG_MINUTES that of the box's backlog.
"""
