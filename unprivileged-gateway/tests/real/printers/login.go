// Prints a login with the password in its argument. test_secrets_in_logs.py describes the output.
package main

import (
	"encoding/json"
	"fmt"
	"log/slog"
	"net/url"
	"os"
)

type Login struct{ User, Password, City string }

func show(form, format string, value any) {
	fmt.Printf("--- %s\n"+format+"\n", form, value)
}

func main() {
	password := os.Args[1]
	login := Login{"alice", password, "vienna"}
	fields := map[string]string{"user": "alice", "password": password, "city": "vienna"}
	form := url.Values{"user": {"alice"}, "password": {password}, "city": {"vienna"}}
	for _, verb := range []string{"%v", "%+v", "%#v"} {
		show("struct "+verb, verb, login)
		show("map "+verb, verb, fields)
		show("parsed form "+verb, verb, form)
	}
	show("pointer", "%+v", &login)
	encoded, _ := json.Marshal(login)
	show("JSON", "%s", encoded)
	show("quoted JSON", "%q", encoded)
	show("form", "%s", form.Encode())
	user := url.UserPassword("alice", password)
	show("URL", "%v", &url.URL{Scheme: "postgres", User: user, Host: "db", Path: "vienna"})
	show("MySQL", "alice:%s@tcp(db:3306)/vienna", password)
	fmt.Println("--- slog")
	slog.New(slog.NewTextHandler(os.Stdout, nil)).Info("login", "request", login)
}
