//! Finds the client certificate of a kubeconfig's user, which is inline, in separate files, or from an `exec` plugin.
//!
//! `kube` does not expose a plugin's certificate, so the plugin is run here too. That certificate is not renewed.

use config::Secret;
use kube::config::{AuthInfo, ExecConfig, ExecInteractiveMode};
use net::client_tls::Pem;
use secrecy::ExposeSecret;
use serde::Deserialize;
use serde_json::json;
use std::process::{Command, ExitStatus, Stdio};

/// The user of a kubeconfig has no usable client certificate.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    #[error("the user has only one of `client-certificate` and `client-key`; add the other")]
    Incomplete,
    #[error("`{key}-data` is not valid base64")]
    NotBase64 { key: &'static str },
    #[error("the user's `exec` has no `command`")]
    NoCommand,
    #[error("the credential plugin {program} cannot be started: {error}; install it")]
    PluginNotStarted { program: String, error: std::io::Error },
    #[error("the credential plugin {program} failed ({status}): {stderr}")]
    PluginFailed { program: String, status: ExitStatus, stderr: String },
    #[error("the credential plugin {program} did not print an ExecCredential")]
    PluginOutput { program: String },
}

/// Returns the certificate and its key. A plugin that provided them is removed, since it has no token to renew.
pub(super) fn client_certificate(user: &mut AuthInfo) -> Result<Option<(Pem, Pem)>, IdentityError> {
    // These take precedence over the plugin in `kube`.
    let has_credential =
        user.auth_provider.is_some() || user.token.is_some() || user.token_file.is_some() || user.password.is_some();
    if let Some(plugin) = user.exec.as_ref().filter(|_| !has_credential)
        && let Issued { client_certificate_data: Some(cert), client_key_data: Some(key) } = run(plugin)?
    {
        user.exec = None;
        return Ok(Some((Pem::Text(Secret::new(cert)), Pem::Text(Secret::new(key)))));
    }
    let cert = pem("client-certificate", user.client_certificate_data.as_deref(), &user.client_certificate)?;
    let key = pem("client-key", user.client_key_data.as_ref().map(ExposeSecret::expose_secret), &user.client_key)?;
    if cert.is_some() != key.is_some() {
        return Err(IdentityError::Incomplete);
    }
    Ok(cert.zip(key))
}

fn pem(key: &'static str, data: Option<&str>, file: &Option<String>) -> Result<Option<Pem>, IdentityError> {
    let Some(data) = data else { return Ok(file.as_ref().map(|path| Pem::File(path.into()))) };
    let text = model::base64::decode(data.trim()).ok_or(IdentityError::NotBase64 { key })?;
    Ok(Some(Pem::Text(Secret::new(String::from_utf8_lossy(&text)))))
}

#[derive(Deserialize)]
struct ExecCredential {
    #[serde(default)]
    status: Issued,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Issued {
    client_certificate_data: Option<String>,
    client_key_data: Option<String>,
}

/// Runs the plugin. Errors never include its arguments or its standard output, which may hold secrets.
fn run(plugin: &ExecConfig) -> Result<Issued, IdentityError> {
    let program = plugin.command.as_deref().ok_or(IdentityError::NoCommand)?;
    let is_interactive = plugin.interactive_mode != Some(ExecInteractiveMode::Never);
    let mut spec = json!({ "interactive": is_interactive });
    if let Some(cluster) = &plugin.cluster {
        spec["cluster"] = json!(cluster);
    }
    let request = json!({ "apiVersion": plugin.api_version, "kind": "ExecCredential", "spec": spec });
    let variables = plugin.env.iter().flatten().filter_map(|entry| entry.get("name").zip(entry.get("value")));
    let mut command = Command::new(program);
    command.args(plugin.args.iter().flatten()).envs(variables).env("KUBERNETES_EXEC_INFO", request.to_string());
    if is_interactive {
        command.stdin(Stdio::inherit()).stderr(Stdio::inherit());
    }
    let output =
        command.output().map_err(|error| IdentityError::PluginNotStarted { program: program.to_owned(), error })?;
    if !output.status.success() {
        let stderr = net::http::one_line(&output.stderr);
        return Err(IdentityError::PluginFailed { program: program.to_owned(), status: output.status, stderr });
    }
    let credential = serde_saphyr::from_slice::<ExecCredential>(&output.stdout);
    credential
        .map(|credential| credential.status)
        .map_err(|_| IdentityError::PluginOutput { program: program.to_owned() })
}
