"""Prints a login with the password in its argument. test_secrets_in_logs.py describes the output."""

import json
import pprint
import sys
from dataclasses import dataclass
from urllib.parse import parse_qs, quote, urlencode


@dataclass
class Login:
    user: str
    password: str
    city: str


def show(form: str, value: object) -> None:
    print(f"--- {form}", value, sep="\n")


password = sys.argv[1]
login = Login("alice", password, "vienna")
fields = vars(login)
show("dataclass", login)
show("dict", fields)
show("items", list(fields.items()))
show("pprint", pprint.pformat(fields, width=20, sort_dicts=False))
show("bytes", {name.encode(): value.encode() for name, value in fields.items()})
show("JSON", json.dumps(fields))
show("indented JSON", json.dumps(fields, indent=2))
show("JSON in JSON", json.dumps({"body": json.dumps(fields)}))
show("request body", repr(json.dumps(fields).encode()))
show("form", urlencode(fields))
show("parsed form", parse_qs(urlencode(fields)))
show("URL", f"postgresql+psycopg://alice:{quote(password, safe='')}@db/vienna")
show("libpq", f"host=db user=alice password={password!r} dbname=vienna")
show("ODBC", f"Driver={{PostgreSQL}};UID=alice;Password={{{password}}};Database=vienna")
