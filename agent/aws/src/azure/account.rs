//! Finds the storage account and the credentials in the variables that Azure's own tools read
//! (docs/guides/set-up-azure.md#credentials).

use aws_smithy_types::{DateTime, date_time::Format};
use http::Uri;
use object_store::azure::{AzureConfigKey, MicrosoftAzureBuilder, split_sas};
use std::{collections::BTreeMap, fmt};

const CONNECTION_STRING: &str = "AZURE_STORAGE_CONNECTION_STRING";
const ACCOUNT: &str = "AZURE_STORAGE_ACCOUNT";
const ENDPOINT: &str = "AZURE_STORAGE_SERVICE_ENDPOINT";
const KEY: &str = "AZURE_STORAGE_KEY";
const SAS: &str = "AZURE_STORAGE_SAS_TOKEN";
const CLIENT: &str = "AZURE_CLIENT_ID";
const SECRET: &str = "AZURE_CLIENT_SECRET";
const TENANT: &str = "AZURE_TENANT_ID";
const TOKEN_FILE: &str = "AZURE_FEDERATED_TOKEN_FILE";

/// The variables that determine with which identity Azure is called.
pub const IDENTITY: [&str; 7] = [CONNECTION_STRING, KEY, SAS, CLIENT, SECRET, TENANT, TOKEN_FILE];

/// The fields of a connection string, and the variables that they stand for.
const FIELDS: [(&str, &str); 4] = [
    ("accountname", ACCOUNT),
    ("accountkey", KEY),
    ("sharedaccesssignature", SAS),
    ("blobendpoint", ENDPOINT),
];

const OPTIONS: [(&str, AzureConfigKey); 8] = [
    (KEY, AzureConfigKey::AccessKey),
    (SAS, AzureConfigKey::SasKey),
    (CLIENT, AzureConfigKey::ClientId),
    (SECRET, AzureConfigKey::ClientSecret),
    (TENANT, AzureConfigKey::AuthorityId),
    (TOKEN_FILE, AzureConfigKey::FederatedTokenFile),
    ("AZURE_AUTHORITY_HOST", AzureConfigKey::AuthorityHost),
    ("IDENTITY_ENDPOINT", AzureConfigKey::MsiEndpoint),
];

/// A kind of credentials. The first one whose first variable is set is used.
struct Credentials {
    name: &'static str,
    /// Its name in `object_store`.
    kind: &'static str,
    needs: &'static [&'static str],
}

static CREDENTIALS: [Credentials; 4] = [
    Credentials { name: "an account key", kind: "access_key", needs: &[KEY] },
    Credentials { name: "a SAS token", kind: "sas_token", needs: &[SAS] },
    Credentials {
        name: "a service principal",
        kind: "client_secret",
        needs: &[SECRET, CLIENT, TENANT],
    },
    Credentials {
        name: "a workload identity",
        kind: "workload_identity",
        needs: &[TOKEN_FILE, CLIENT, TENANT],
    },
];
static MANAGED: Credentials =
    Credentials { name: "a managed identity", kind: "managed_identity", needs: &[] };

/// A storage account, and how to log in there. Its `Debug` and `Display` show no secret.
#[derive(Clone)]
pub struct Account {
    pub(super) name: String,
    /// Without a slash at its end.
    pub(super) endpoint: String,
    credentials: &'static Credentials,
    variables: BTreeMap<String, String>,
}

impl Account {
    /// Reads these variables, and contacts nobody.
    ///
    /// # Errors
    /// A sentence that names the variable.
    pub fn read(all: impl IntoIterator<Item = (String, String)>) -> Result<Self, String> {
        let trimmed = all.into_iter().map(|(name, value)| (name, value.trim().to_owned()));
        let mut variables = BTreeMap::from_iter(trimmed.filter(|(_, value)| !value.is_empty()));
        let fields = fields(variables.get(CONNECTION_STRING).map_or("", String::as_str));
        if fields.contains_key("sharedaccesssignature") {
            variables.remove(KEY);
        }
        // The portal also offers the token as part of a URL.
        variables
            .entry(SAS.into())
            .and_modify(|it| *it = it.rsplit('?').next().unwrap_or_default().into());
        for (field, name) in FIELDS {
            variables.extend(fields.get(field).map(|value| (name.into(), value.clone())));
        }
        let name = variables.get(ACCOUNT).ok_or_else(|| format!("{ACCOUNT} is not set"))?.clone();
        if !name.bytes().all(|it| it.is_ascii_lowercase() || it.is_ascii_digit()) {
            return Err(format!("{ACCOUNT} may have only lower-case letters and digits: {name:?}"));
        }
        let suffix = fields.get("endpointsuffix").map_or("core.windows.net", String::as_str);
        let usual = format!("https://{name}.blob.{suffix}");
        let endpoint = primary(variables.get(ENDPOINT).unwrap_or(&usual))?;
        let is_set = |name: &str| variables.contains_key(name);
        let credentials = CREDENTIALS.iter().find(|it| is_set(it.needs[0])).unwrap_or(&MANAGED);
        if let Some(missing) = credentials.needs.iter().find(|it| !is_set(it)) {
            return Err(format!("{missing} is not set, but {} needs it", credentials.name));
        }
        Ok(Self { name, endpoint, credentials, variables })
    }

    /// When the SAS token in use expires, as the token has it.
    fn expiry(&self) -> Option<String> {
        let token = self.variables.get(SAS).filter(|_| self.credentials.needs == [SAS])?;
        Some(split_sas(token).ok()?.into_iter().find(|(name, _)| name == "se")?.1)
    }

    /// That time, if it is before `now`, in seconds since 1970. A token may give only the day or the minute.
    pub(super) fn expired(&self, now: u64) -> Option<String> {
        let now = DateTime::from_secs(now.try_into().ok()?).fmt(Format::DateTime).ok()?;
        self.expiry().filter(|it| it.trim_end_matches('Z') <= now.trim_end_matches('Z'))
    }

    pub(super) fn builder(&self) -> MicrosoftAzureBuilder {
        let mut builder = MicrosoftAzureBuilder::new()
            .with_account(&self.name)
            .with_endpoint(self.endpoint.clone())
            .with_credential_type(self.credentials.kind);
        for (name, option) in OPTIONS {
            let Some(value) = self.variables.get(name) else { continue };
            // AKS ends the authority with a slash, and the crate adds its own.
            let is_authority = option == AzureConfigKey::AuthorityHost;
            builder = builder.with_config(
                option,
                if is_authority { value.trim_end_matches('/') } else { value },
            );
        }
        builder
    }
}

fn fields(connection_string: &str) -> BTreeMap<String, String> {
    let pairs = connection_string.split(';').filter_map(|it| it.split_once('='));
    pairs.map(|(name, value)| (name.trim().to_ascii_lowercase(), value.trim().into())).collect()
}

/// The errors do not quote the URL, because a SAS token may have been pasted with it.
fn primary(endpoint: &str) -> Result<String, String> {
    let url = endpoint.parse::<Uri>().ok().filter(|it| {
        matches!(it.scheme_str(), Some("http" | "https"))
            && it.query().is_none()
            && !endpoint.contains('@')
    });
    let url = url
        .ok_or_else(|| format!("{ENDPOINT} must be like https://ACCOUNT.blob.core.windows.net"))?;
    let account = url.host().unwrap_or_default().split('.').next().unwrap_or_default();
    if [account, url.path().trim_end_matches('/')]
        .iter()
        .any(|it| it.to_ascii_lowercase().ends_with("-secondary"))
    {
        return Err(format!(
            "{ENDPOINT} names a secondary region, whose copy of the lock table may be outdated"
        ));
    }
    Ok(endpoint.trim_end_matches('/').into())
}

impl fmt::Display for Account {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}, with {}", self.endpoint, self.credentials.name)?;
        self.expiry().map_or(Ok(()), |at| write!(f, " whose expiry time is {at}"))
    }
}

impl fmt::Debug for Account {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Account({self})")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(pairs: &[(&str, &str)]) -> String {
        let all = [(ACCOUNT, "a")]
            .iter()
            .chain(pairs)
            .map(|(name, value)| ((*name).into(), (*value).into()));
        Account::read(all).map_or_else(|why| why, |it| it.to_string())
    }

    #[test]
    fn the_variables_choose_endpoint_and_credentials() {
        let connection = "DefaultEndpointsProtocol=https;AccountName=b;AccountKey=hidden==;EndpointSuffix=core.example;";
        for (pairs, expected) in [
            (&[][..], "https://a.blob.core.windows.net, with a managed identity"),
            (
                &[(CONNECTION_STRING, connection)],
                "https://b.blob.core.example, with an account key",
            ),
            (
                &[(SAS, "hidden"), (TOKEN_FILE, "f"), (ENDPOINT, "http://h/a/\r")],
                "http://h/a, with a SAS token",
            ),
            (
                &[(TOKEN_FILE, "f"), (CLIENT, "c"), (TENANT, "t"), (KEY, "")],
                "with a workload identity",
            ),
            (&[(SECRET, "hidden"), (CLIENT, "c")], "AZURE_TENANT_ID is not set"),
            (
                &[(SAS, "https://h/c?se=2030-01-02T03%3A04Z&sig=hidden")],
                "expiry time is 2030-01-02T03:04Z",
            ),
            (
                &[(KEY, "hidden"), (CONNECTION_STRING, "SharedAccessSignature=sig=hidden")],
                "a SAS token",
            ),
            (&[(ACCOUNT, "a-secondary")], "only lower-case letters"),
            (&[(ENDPOINT, "https://a-secondary.blob.core.windows.net")], "a secondary region"),
            (&[(ENDPOINT, "http://h/a-secondary/")], "a secondary region"),
            (&[(ENDPOINT, "https://h/?sig=hidden")], "must be like"),
        ] {
            let text = read(pairs);
            assert!(text.contains(expected) && !text.contains("hidden"), "{text}");
        }
    }
}
