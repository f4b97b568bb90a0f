"""The dashboards, and the tests of alerts and queries."""
