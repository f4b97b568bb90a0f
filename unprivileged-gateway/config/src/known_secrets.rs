//! Lists every secret that a configuration holds or names, so that output can be checked for them.
//!
//! A new section with credentials must be entered here; private keys of certificates are not, since nothing ever reads them as text.

use crate::secret::read_file;
use crate::{Auth, Basic, Config, OAuth2, Secret, SecretSource, TargetAuth};

impl Config {
    /// The current values; unreadable files are skipped.
    pub fn secrets(&self) -> Vec<Secret> {
        let mut held = SecretCollector::default();
        for (_, _, common) in self.send.all() {
            held.0.extend(common.bearer.clone());
            held.file(common.bearer_file.as_deref());
            held.basic(common.basic.as_ref());
            held.oauth2(common.oauth2.as_ref());
            common.headers.values().for_each(|value| held.source(value));
        }
        let listeners = self.receive.otlp.as_ref().map(|otlp| &otlp.auth);
        for auth in [Some(&self.http.auth), listeners].into_iter().flatten() {
            match auth {
                Auth::Bearer(source) => held.source(source),
                Auth::Basic(basic) => held.basic(Some(basic)),
                Auth::Unset | Auth::Open | Auth::Mtls => {}
            }
        }
        let scrape = self.scrape.clone().unwrap_or_default();
        let requested =
            scrape.listed.values().map(|job| &job.requested).chain(scrape.files.values().map(|job| &job.requested));
        for requested in requested {
            let TargetAuth { bearer, bearer_file, basic } = requested.auth.clone().unwrap_or_default();
            held.0.extend(bearer);
            held.file(bearer_file.as_deref());
            held.basic(basic.as_ref());
            held.oauth2(requested.oauth2.as_ref());
        }
        held.file(self.fleet.as_ref().and_then(|fleet| fleet.bearer_file.as_deref()));
        held.file(self.cluster.as_ref().and_then(|cluster| cluster.key_file.as_deref()));
        held.0
    }
}

#[derive(Default)]
struct SecretCollector(Vec<Secret>);

impl SecretCollector {
    fn source(&mut self, source: &SecretSource) {
        self.0.extend(source.read());
    }

    fn file(&mut self, path: Option<&std::path::Path>) {
        self.0.extend(path.and_then(|path| read_file(path).ok()));
    }

    fn basic(&mut self, basic: Option<&Basic>) {
        if let Some(basic) = basic {
            self.source(&basic.password);
            // The encoded form, as it is sent.
            self.0.extend(basic.header().map(|header| Secret::new(header.expose().trim_start_matches("Basic "))));
        }
    }

    fn oauth2(&mut self, oauth2: Option<&OAuth2>) {
        oauth2.iter().for_each(|oauth2| self.source(&oauth2.client_secret));
    }
}
