//! Makes the client of a store from the settings of an archive.

use super::http::{AzureSecret, Requests};
use async_trait::async_trait;
use config::{Archive, ArchivePlace, AwsCredentials, Secret, SecretSource};
use net::credentials::Credentials;
use net::http::{ClientOptions, HttpClient, SetupError, destination_settings};
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey, AwsCredential};
use object_store::azure::MicrosoftAzureBuilder;
use object_store::local::LocalFileSystem;
use object_store::{CredentialProvider, ObjectStore, RetryConfig};
use std::sync::Arc;
use std::time::Duration;

const DEFAULT_REGION: &str = "us-east-1";
/// [`Requests`] gives each request its own timeout, by its size.
const NO_TIMEOUT: Duration = Duration::from_secs(24 * 3600);

/// The settings must lack nothing.
pub(super) fn objects(
    id: &str,
    settings: &Archive,
    place: ArchivePlace<'_>,
) -> Result<Arc<dyn ObjectStore>, SetupError> {
    let built = match place {
        ArchivePlace::Azure { container, .. } => azure(id, settings, container)?.build().map(shared),
        ArchivePlace::S3 { bucket, .. } => s3(id, settings, bucket)?.build().map(shared),
        ArchivePlace::Directory(_) => Ok(shared(LocalFileSystem::new().with_fsync(true))),
    };
    built.map_err(|error| SetupError::Other { destination: id.to_owned(), why: net::http::chain(&error) })
}

fn shared(objects: impl ObjectStore) -> Arc<dyn ObjectStore> {
    Arc::new(objects)
}

/// A writer retries by itself, after it has asked what a failed request has done.
fn no_retries() -> RetryConfig {
    RetryConfig { max_retries: 0, ..RetryConfig::default() }
}

fn requests(id: &str, settings: &Archive, endpoint: &str) -> Result<Requests, SetupError> {
    let client = HttpClient::new(destination_settings(&settings.common), ClientOptions::with_timeout(NO_TIMEOUT));
    let client = client.ready_for(endpoint).map_err(|source| SetupError::Tls { destination: id.to_owned(), source })?;
    Ok(Requests { client: Arc::new(client), timeout: settings.common.timeout, azure: None })
}

fn azure(id: &str, settings: &Archive, container: &str) -> Result<MicrosoftAzureBuilder, SetupError> {
    let account = settings.account.clone().unwrap_or_default();
    let endpoint = settings.endpoint.clone().unwrap_or_else(|| format!("https://{account}.blob.core.windows.net"));
    let secret = match (settings.account_key(), settings.sas()) {
        (Some(key), _) => AzureSecret::Key(key),
        (None, Some(signature)) => AzureSecret::Signature(signature),
        (None, None) => AzureSecret::Identity(Box::new(Credentials::new(id, &endpoint, &settings.common)?)),
    };
    let requests = Requests { azure: Some(Arc::new((account.clone(), secret))), ..requests(id, settings, &endpoint)? };

    // `requests` signs. The empty token only keeps the library from looking for a credential of its own.
    let unsigned = MicrosoftAzureBuilder::new().with_skip_signature(true).with_bearer_token_authorization("");
    let placed = unsigned.with_account(account).with_endpoint(endpoint).with_container_name(container);
    Ok(placed.with_http_connector(requests).with_retry(no_retries()))
}

fn s3(id: &str, settings: &Archive, bucket: &str) -> Result<AmazonS3Builder, SetupError> {
    let requests = requests(id, settings, settings.endpoint.as_deref().unwrap_or("https://"))?;
    let mut builder = AmazonS3Builder::new()
        .with_bucket_name(bucket)
        .with_region(settings.region.as_deref().unwrap_or(DEFAULT_REGION))
        // A bucket with Object Lock takes no object without a checksum.
        .with_checksum_algorithm(object_store::aws::Checksum::SHA256)
        .with_http_connector(requests)
        .with_retry(no_retries());
    if let Some(endpoint) = &settings.endpoint {
        builder = builder.with_endpoint(endpoint);
    }

    let aws = settings.aws.clone().unwrap_or_default();
    let AwsCredentials { role_arn: Some(role), web_identity_token_file: Some(file), sts_endpoint, .. } = aws.clone()
    else {
        let secret = aws.secret().unwrap_or(SecretSource::Inline(Secret::new("")));
        let key = AccessKey { id: aws.access_key_id.unwrap_or_default(), secret, token: aws.session_token };
        return Ok(builder.with_credentials(Arc::new(key)));
    };
    if let Some(endpoint) = sts_endpoint {
        builder = builder.with_config(AmazonS3ConfigKey::StsEndpoint, endpoint);
    }
    let builder = builder.with_config(AmazonS3ConfigKey::WebIdentityTokenFile, file.to_string_lossy());
    Ok(builder.with_config(AmazonS3ConfigKey::RoleArn, role))
}

/// Reads the secret for each request, so that a rotated one needs no reload.
#[derive(Debug)]
struct AccessKey {
    id: String,
    secret: SecretSource,
    token: Option<Secret>,
}

#[async_trait]
impl CredentialProvider for AccessKey {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        let secret =
            self.secret.read().map_err(|error| object_store::Error::Generic { store: "S3", source: error.into() })?;
        let token = self.token.as_ref().map(|token| token.expose().to_owned());
        Ok(Arc::new(AwsCredential { key_id: self.id.clone(), secret_key: secret.expose().to_owned(), token }))
    }
}
