//! The page for a browser that is not signed in. It has a field for the token, and says where the token is.
//!
//! The form posts the token, which [`guard`](crate::guard) turns into a session. The page's script does so for a link
//! with `#token=`, which browsers do not send, and removes it from the address bar. Paths and the names of Kubernetes
//! objects are shown only to a client on the gateway's own machine, which includes a port-forward.

use crate::api_error;
use crate::token::TOKEN_FILE;
use axum::response::Response;
use config::{Auth, Config, Environment, SecretSource};
use http::{HeaderValue, StatusCode, header};
use std::path::Path;

const PAGE: &str = include_str!("sign_in.html");
/// The hash is that of the page's script. A browser test fails if they differ.
const POLICY: &str = "default-src 'none'; style-src 'unsafe-inline'; form-action 'self'; base-uri 'none'; \
                      frame-ancestors 'none'; script-src 'sha256-3Ip7PCthrahlmG8JimALiB62Qc8DiZ9bEDOe1clxB2s='";
/// The file in which the chart mounts the token. Its variable `TOKEN_SECRET` has the name of the Secret.
const CHART_TOKEN: &str = "/etc/bulkhead/secret/page-token";

pub(super) struct Visit {
    /// Whether the browser has followed a link from another site. It then omits its cookie, so the script asks again.
    pub(super) is_cross_site: bool,
    pub(super) has_sent_token: bool,
    pub(super) is_local: bool,
}

/// Returns the page for a gateway that asks for a token.
pub(super) fn form(visit: &Visit, config: Option<&Config>, environment: &dyn Environment) -> Response {
    let mut body = String::new();
    if visit.has_sent_token {
        body += "<p role=\"alert\">That token is not valid for this gateway.</p>";
    }
    body += "<form method=\"post\" action=\"./\"><label for=\"token\">Token</label><div><input id=\"token\" \
             name=\"token\" type=\"password\" autocomplete=\"current-password\" required autofocus>\
             <button>Sign in</button></div></form>";

    let (text, command) = match config.filter(|_| visit.is_local) {
        Some(config) => place_of_token(config, environment),
        None => ("Ask the operator of this gateway for the token.", None),
    };
    body += &format!("<p>{text}</p>");
    if let Some(command) = command {
        body += &format!("<pre>{}</pre>", escaped(&command));
    }
    page(visit, &body)
}

/// Returns the page for a gateway that asks for a password or a certificate.
pub(super) fn refusal(visit: &Visit, message: &str) -> Response {
    page(visit, &format!("<p>{}</p>", escaped(message)))
}

fn page(visit: &Visit, body: &str) -> Response {
    let attributes = if visit.is_cross_site { " id=\"linked\"" } else { "" };
    let page = PAGE.replace("{{attributes}}", attributes).replace("{{body}}", body);
    let mut response = api_error::typed(StatusCode::UNAUTHORIZED, "text/html; charset=utf-8", page);
    response.headers_mut().insert(header::CONTENT_SECURITY_POLICY, HeaderValue::from_static(POLICY));
    response
}

/// Returns a sentence that says where the token is, and the command that prints it.
fn place_of_token(config: &Config, environment: &dyn Environment) -> (&'static str, Option<String>) {
    let file = match &config.http.auth {
        Auth::Bearer(SecretSource::Inline(_)) => return ("The token is the value of http.auth.bearer.", None),
        Auth::Bearer(SecretSource::File(file)) => file.clone(),
        _ => config.storage.path.join(TOKEN_FILE),
    };
    if file == Path::new(CHART_TOKEN) {
        let namespace = environment.variable("POD_NAMESPACE").unwrap_or("NAMESPACE".to_owned());
        let secret = environment.variable("TOKEN_SECRET").unwrap_or("SECRET".to_owned());
        let command =
            format!("kubectl -n {namespace} get secret {secret} -o jsonpath='{{.data.page-token}}' | base64 -d");
        return ("The token is in the chart's Secret. This command prints it:", Some(command));
    }

    let path = quoted(&std::path::absolute(&file).unwrap_or(file).to_string_lossy());
    if environment.variable("KUBERNETES_SERVICE_HOST").is_some() {
        return ("The token is in this file of the gateway's pod:", Some(path));
    }
    if std::process::id() == 1 {
        let command = format!("docker cp CONTAINER:{path} - | tar -xO");
        return ("The token is in a file of the gateway's container. This command prints it:", Some(command));
    }
    let is_of_other_user = environment.variable("STATE_DIRECTORY").is_some() || file_is_of_system(&path);
    let command = format!("{}cat {path}", if is_of_other_user { "sudo " } else { "" });
    ("This command prints the token on the gateway's machine:", Some(command))
}

fn file_is_of_system(path: &str) -> bool {
    ["/var/lib/", "/etc/", "/run/", "/root/"].iter().any(|directory| path.starts_with(directory))
}

fn quoted(path: &str) -> String {
    if path.chars().all(|c| c.is_alphanumeric() || "/._-".contains(c)) {
        return path.to_owned();
    }
    format!("'{}'", path.replace('\'', "'\\''"))
}

fn escaped(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;")
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Variables(&'static [(&'static str, &'static str)]);

    impl Environment for Variables {
        fn variable(&self, name: &str) -> Option<String> {
            self.0.iter().find(|(key, _)| *key == name).map(|(_, value)| (*value).to_owned())
        }

        fn host_name(&self) -> Option<String> {
            None
        }

        fn memory_limit(&self) -> Option<u64> {
            None
        }

        fn exists(&self, _: &Path) -> bool {
            false
        }
    }

    #[test]
    fn each_kind_of_installation_has_its_own_command() {
        let command = |storage: &str, auth: Auth, variables| {
            let mut config = Config::default();
            (config.storage.path, config.http.auth) = (storage.into(), auth);
            place_of_token(&config, &Variables(variables)).1.unwrap_or_default()
        };
        let in_file = |path: &str| Auth::Bearer(SecretSource::File(path.into()));

        assert_eq!(command("/var/lib/bulkhead", Auth::Unset, &[]), "sudo cat /var/lib/bulkhead/token");
        assert_eq!(command("/srv/a", Auth::Unset, &[("STATE_DIRECTORY", "/var/lib/a")]), "sudo cat /srv/a/token");
        assert_eq!(command("/home/a/it's here", Auth::Unset, &[]), "cat '/home/a/it'\\''s here/token'");
        assert_eq!(command("/home/a", in_file("/etc/bulkhead/ui-token"), &[]), "sudo cat /etc/bulkhead/ui-token");
        assert_eq!(
            command("/var/lib/bulkhead", in_file(CHART_TOKEN), &[("POD_NAMESPACE", "ops"), ("TOKEN_SECRET", "keys")]),
            "kubectl -n ops get secret keys -o jsonpath='{.data.page-token}' | base64 -d"
        );
    }

    #[tokio::test]
    async fn only_a_local_client_is_shown_the_path_and_it_stays_text() {
        let mut config = Config::default();
        config.storage.path = "/srv/<b>".into();
        for is_local in [true, false] {
            let visit = Visit { is_cross_site: false, has_sent_token: false, is_local };
            let body = form(&visit, Some(&config), &Variables(&[])).into_body();
            let page = String::from_utf8(axum::body::to_bytes(body, usize::MAX).await.unwrap().into()).unwrap();
            assert_eq!((page.contains("/srv/&lt;b>"), page.contains("/srv/<b>")), (is_local, false), "{page}");
        }
    }
}
