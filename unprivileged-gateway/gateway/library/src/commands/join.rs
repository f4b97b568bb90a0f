//! `gateway join`: exchanges a token for this edge's certificate, and saves it in the storage directory.

use crate::cli::{Exit, JoinRequest};
use config::{Config, EdgeDestination};
use peers::edge::send::{JoinError, join};
use peers::join::{Identity, Token};
use std::fs::DirBuilder;
use std::io::{self, BufRead, IsTerminal, Read, Write};
use std::os::unix::fs::DirBuilderExt;

const TOKEN_BYTES_MAX: u64 = 4_096;

pub fn run(config: &Config, request: &JoinRequest, out: &mut dyn Write, err: &mut dyn Write) -> io::Result<Exit> {
    match try_join(config, request, err) {
        Ok(message) => writeln!(out, "{message}").map(|()| Exit::Success),
        Err((exit, why)) => writeln!(err, "error: {why}").map(|()| exit),
    }
}

fn try_join(config: &Config, request: &JoinRequest, prompt: &mut dyn Write) -> Result<String, (Exit, String)> {
    if request.has_surplus {
        return Err((Exit::Usage, "the only argument is the token, which contains the name".to_owned()));
    }

    let (name, to) = choose(config, request.destination.as_deref()).map_err(|why| (Exit::Config, why))?;
    let text = match request.token.expose() {
        "-" => read_line(prompt)
            .map_err(|why| (Exit::Usage, format!("cannot read the token from standard input: {why}")))?,
        text => text.to_owned(),
    };
    let token = text.parse::<Token>().map_err(|error| (Exit::Usage, error.to_string()))?;

    let storage = &config.storage.path;
    let created = DirBuilder::new().recursive(true).mode(0o700).create(storage);
    created.map_err(|error| (Exit::Storage, format!("cannot create {}: {error}", storage.display())))?;
    let identity = Identity::new(storage, name, to.common.was.as_deref());
    let own_name = identity.name_at(&token).ok().flatten();
    if let Some(own) = own_name.filter(|own| *own != token.name && !request.may_rename) {
        let advice = format!("to rename it, run `gateway edges revoke {own}` on the core, and add --rename here");
        return Err((Exit::Failed, format!("this gateway is {own}, but the token is for {}; {advice}", token.name)));
    }
    if identity.has_used(&token).is_ok_and(|has_used| has_used) {
        return Ok("this gateway has used this token or a later one; if it was revoked, it needs a new token".into());
    }

    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| (Exit::Failed, format!("failed to start the async runtime: {error}")))?;

    runtime.block_on(join(to, &identity, &token)).map_err(|error| {
        let exit = match error {
            JoinError::Identity(_) => Exit::Storage,
            JoinError::Unreachable(_) => Exit::Unavailable,
            JoinError::Refused(_) => Exit::Failed,
        };
        (exit, error.to_string())
    })?;
    Ok(format!("joined {} as {}", to.endpoint, token.name))
}

/// Returns the first line of standard input that is not blank. A user who pastes the token does not end the input.
fn read_line(prompt: &mut dyn Write) -> io::Result<String> {
    if io::stdin().is_terminal() {
        write!(prompt, "token: ")?;
        prompt.flush()?;
    } else if io::stdin().lock().fill_buf()?.first().is_some_and(|byte| !byte.is_ascii()) {
        // This is a file with a byte order mark.
        let mut bytes = Vec::new();
        io::stdin().take(TOKEN_BYTES_MAX).read_to_end(&mut bytes)?;
        return Ok(config::text_file::decode(&bytes)?.trim().to_owned());
    }

    for line in io::stdin().lock().take(TOKEN_BYTES_MAX).lines() {
        let line = line?;
        if !line.trim().is_empty() {
            return Ok(line);
        }
    }
    Ok(String::new())
}

fn choose<'a>(config: &'a Config, wanted: Option<&str>) -> Result<(&'a String, &'a EdgeDestination), String> {
    let is_candidate =
        |(name, to): &(&String, &EdgeDestination)| to.tls.is_none() && wanted.is_none_or(|it| it == *name);
    let candidates: Vec<_> = config.send.gateways().filter(is_candidate).collect();

    match candidates[..] {
        [only] => Ok(only),
        [] => Err(format!(
            "the configuration has no `send.edge.{}` without `tls`; add one with the core's `endpoint`, or name this \
             edge's file with -c",
            wanted.unwrap_or("NAME")
        )),
        _ => Err("several entries of `send.edge` could join; choose one with --destination".to_owned()),
    }
}
