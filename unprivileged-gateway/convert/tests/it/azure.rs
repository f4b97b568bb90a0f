//! Checks that Azure identities keep their IDs, cloud and scope, and that their secrets are not copied.

use super::meaning::{OTLP, check, collector};

/// Replaces `ID` with a client ID, which must be a GUID.
fn with_id(text: &str) -> String {
    text.replace("ID", "00000000-0000-0000-0000-00000000000c")
}

#[test]
fn azuread_of_prometheus_is_carried_over() {
    let prometheus = |keys: &str| format!("remote_write: [ {{ url: 'https://w/write', azuread: {{ {keys} }} }} ]");
    check(&prometheus("managed_identity: { client_id: '' }"), &["azuread: managed_identity: {}"], &[]);
    check(
        &prometheus(&with_id(
            "scope: 'api://a/.default', workload_identity: { client_id: ID, tenant_id: t, token_file_path: /f }",
        )),
        &[&with_id(
            "azuread: workload_identity: client_id: ID tenant_id: t token_file_path: /f scope: api://a/.default",
        )],
        &[],
    );
    let result = check(
        &prometheus(&with_id("cloud: AzureChina, oauth: { client_id: ID, tenant_id: t, client_secret: hunter2 }")),
        &[
            &with_id("oauth: client_id: ID tenant_id: t client_secret_file: /etc/bulkhead/secrets/"),
            "cloud: AzureChina",
        ],
        &[],
    );
    assert!(!result.contains("hunter2"), "{result}");
    check(&prometheus("sdk: { tenant_id: t }"), &["azuread: {}"], &[]);
    check(&prometheus("managed_identity: { client_id: '', new: 1 }"), &[], &["`azuread.managed_identity.new`"]);
    for (keys, loss) in
        [("certificate: { client_id: c }", "certificate"), ("cloud: AzurePublic", "no supported Azure identity")]
    {
        assert!(!check(&prometheus(keys), &[], &[loss]).contains("azuread"));
    }
}

#[test]
fn azuread_of_alloy_is_carried_over() {
    let alloy = "prometheus.scrape \"s\" {\ntargets = [{ __address__ = \"a:1\" }]\n\
        forward_to = [prometheus.remote_write.w.receiver]\n}\n\
        prometheus.remote_write \"w\" {\nendpoint {\nurl = \"https://w/write\"\n\
        azuread {\ncloud = \"AzurePublic\"\nmanaged_identity { client_id = sys.env(\"ID\") }\n}\n}\n}\n";
    check(alloy, &["azuread: managed_identity: client_id: ${ID} cloud: AzurePublic"], &[]);
}

#[test]
fn the_extension_of_the_collector_keeps_its_scope() {
    let with = |endpoint: &str, keys: &str| {
        let exporter = format!("otlphttp: {{ endpoint: '{endpoint}', auth: {{ authenticator: azure_auth/a }} }}");
        collector(OTLP, "", &exporter, &format!("azure_auth/a: {{ {keys} }}"))
    };
    let url = "https://otlp.example.org/base";
    check(&with(url, "managed_identity: "), &["managed_identity: {} scope: https://otlp.example.org/.default"], &[]);
    check(
        &with(
            url,
            &with_id(
                "scopes: [ s/.default ], workload_identity: { client_id: ID, tenant_id: t, federated_token_file: /f }",
            ),
        ),
        &[&with_id("workload_identity: client_id: ID tenant_id: t token_file_path: /f scope: s/.default")],
        &[],
    );
    check(
        &with(url, &with_id("service_principal: { client_id: ID, tenant_id: t, client_secret: '${env:S}' }")),
        &[&with_id("oauth: client_id: ID tenant_id: t client_secret: ${S}")],
        &[],
    );
    check(&with(url, "use_default: true, scopes: [ a/.default, b ]"), &["azuread: scope: a"], &["only the first"]);
    check(&with("${env:URL}", "use_default: true"), &["azuread: {}"], &["set `azuread.scope`"]);
    check(&with(url, "service_principal: { client_certificate_path: /c }"), &[], &["certificate"]);
}

#[test]
fn a_token_server_keeps_its_own_certificates() {
    let oauth2 = "{ client_id: c, client_secret_file: /s, token_url: 'https://t', tls_config: { ca_file: /own } }";
    let text = format!("remote_write: [ {{ url: 'https://w', tls_config: {{ ca_file: /ca }}, oauth2: {oauth2} }} ]");
    check(&text, &["token_url: https://t tls: ca_file: /own tls: ca_file: /ca"], &[]);
}
