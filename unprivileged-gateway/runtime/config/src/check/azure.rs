//! Validates `azuread`, without contacting any server.

use crate::checker::Checker;
use crate::checker::connection::{token_url, url};
use crate::yaml_tree::join;
use crate::{AzureAd, AzureIdentity, WorkloadIdentity};

pub(super) fn check(checker: &mut Checker<'_>, path: &str, azure: &AzureAd) {
    let host_at = join(path, "authority_host");
    if let Some(host) = &azure.authority_host {
        token_url(checker, &host_at, host);
        check_no_query(checker, &host_at, host);
    }
    if let Some(scope) = &azure.scope {
        let at = join(path, "scope");
        if scope.contains(char::is_whitespace) {
            checker.error(
                &at,
                format!("`{at}` has more than one scope"),
                "use a single scope, such as `api://ID/.default`",
            );
        } else if !scope.ends_with("/.default") && !matches!(azure.identity, AzureIdentity::Managed(_)) {
            let message = format!("`{at}` does not end in `/.default`, which Microsoft Entra requires of applications");
            checker.error(&at, message, "append `/.default` to the identifier of the resource");
        }
    }
    match &azure.identity {
        AzureIdentity::Workload(workload) => {
            let path = join(path, "workload_identity");
            if let Some(id) = &workload.client_id {
                client_id(checker, &path, id);
            }
            if let Some(id) = &workload.tenant_id {
                tenant_id(checker, &path, id);
            }
            // These are only warnings, because a configuration is often checked outside of the pod that will use it.
            for (key, variable) in workload.missing() {
                let message = format!("`{path}` has no `{key}`, and {variable} is not set, so no records can be sent");
                checker.warning(&path, message, format!("set `{key}`, or {}", WorkloadIdentity::SETUP_ADVICE));
            }
        }
        AzureIdentity::Managed(managed) => {
            let path = join(path, "managed_identity");
            if !managed.client_id.is_empty() {
                client_id(checker, &path, &managed.client_id);
            }
            if let Some(endpoint) = &managed.endpoint {
                url(checker, &join(&path, "endpoint"), endpoint);
                check_no_query(checker, &join(&path, "endpoint"), endpoint);
            }
        }
        AzureIdentity::ClientSecret(application) => {
            let path = join(path, "oauth");
            client_id(checker, &path, &application.client_id);
            tenant_id(checker, &path, &application.tenant_id);
        }
    }
}

fn check_no_query(checker: &mut Checker<'_>, at: &str, url: &str) {
    if url.contains('?') || url.contains("/oauth2/") {
        let message =
            format!("`{at}` has a query or includes the token endpoint's path, which is appended automatically");
        checker.error(at, message, "write only the scheme, the host and the port");
    }
}

/// The value is not repeated, since it may be a secret in the wrong place.
fn client_id(checker: &mut Checker<'_>, path: &str, id: &str) {
    let is_guid =
        id.split('-').map(str::len).eq([8, 4, 4, 4, 12]) && id.chars().all(|c| c == '-' || c.is_ascii_hexdigit());
    if !is_guid {
        let at = join(path, "client_id");
        let help = "write the client ID, such as 00000000-0000-0000-0000-000000000000, not a name or a resource ID";
        checker.error(&at, format!("`{at}` is not a GUID"), help);
    }
}

/// The tenant becomes a segment of the URL's path.
fn tenant_id(checker: &mut Checker<'_>, path: &str, id: &str) {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '.';
    if !id.starts_with(|c: char| c.is_ascii_alphanumeric()) || !id.chars().all(is_allowed) {
        let at = join(path, "tenant_id");
        checker.error(&at, format!("`{at}` is not a valid tenant ID"), "write the tenant's GUID or its domain name");
    }
}
