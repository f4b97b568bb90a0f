apiVersion: v2
name: alloy
version: 1.8.1
description: Stands in for Alloy's chart. It has the objects through which Alloy is reached, and no pods.
