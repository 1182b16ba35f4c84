//! Makes the clients of the store that the settings name.

use crate::config::Settings;
use agent_aws::{
    aws::{self, NoClients, ec2::Ec2, time::StoreTime},
    azure::{Account, AzureStore},
    dynamodb::DynamoTable,
    s3::{S3Store, target::OpenUploads},
};
use agent_ports::{
    cloud::Cloud, object_store::ObjectStore, preflight::BucketChecks, requests::RequestCounter,
    store_url::Scheme,
};
use agent_runtime::{
    driver::lock::Locks,
    exit::{Code, Problem},
};
use protocol::{coordinator::CloudTrust, lock::LockKind};
use std::{path::PathBuf, sync::Arc};

/// What all clients of a process share.
#[derive(Clone, Default)]
pub(crate) struct StoreFactory {
    /// Uploads to the bucket that are in progress.
    pub(crate) unfinished: OpenUploads,
    pub(crate) requests: RequestCounter,
}

pub(crate) struct Stores {
    pub(crate) bucket: Arc<dyn ObjectStore>,
    pub(crate) checks: Arc<dyn BucketChecks>,
    pub(crate) locks: Locks,
    pub(crate) time: StoreTime,
    pub(crate) cloud: Option<Arc<dyn Cloud>>,
}

impl StoreFactory {
    /// `had_table`: this machine ran a release that knew only DynamoDB.
    pub(crate) async fn open(
        &self,
        settings: &Settings,
        had_table: bool,
    ) -> Result<Stores, Problem> {
        if settings.store_url().scheme == Scheme::Azure {
            self.azure(settings)
        } else {
            self.aws(settings, had_table).await
        }
    }

    fn azure(&self, settings: &Settings) -> Result<Stores, Problem> {
        let variables = std::env::vars_os()
            .filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()));
        let (container, proxy) = (settings.store_url().bucket, settings.proxy.as_ref());
        let store = Account::read(variables)
            .and_then(|it| AzureStore::new(it, &container, proxy, self.requests.clone()));
        let store = Arc::new(store.map_err(|why| {
            Problem::new(Code::Usage, why).next("see docs/guides/set-up-azure.md#credentials")
        })?);
        let locks = Locks::in_bucket(store.clone(), &settings.prefix)
            .reached_at(store.place(), String::new());
        Ok(Stores { time: store.time(), bucket: store.clone(), checks: store, locks, cloud: None })
    }

    async fn aws(&self, settings: &Settings, had_table: bool) -> Result<Stores, Problem> {
        let overrides = aws::AwsOverrides {
            ca_bundle: std::env::var_os("AWS_CA_BUNDLE").map(PathBuf::from),
            s3: settings.s3.clone(),
            proxy: settings.proxy.clone(),
            requests: self.requests.clone(),
            ..aws::AwsOverrides::default()
        };
        let clients = aws::clients(&overrides).await.map_err(|error| {
            let next = match error {
                NoClients::NoRegion | NoClients::BadRegion(_) => "export AWS_REGION=...",
                NoClients::BadBundle(_) => "export AWS_CA_BUNDLE=FILE, or unset it",
            };
            Problem::new(Code::Usage, error.to_string()).next(next)
        })?;
        let store = S3Store::new(clients.s3.clone(), &settings.bucket)
            .with_encryption(settings.encryption.clone())
            .with_clock(clients.time.clone())
            .with_open_uploads(self.unfinished.clone());
        let store = Arc::new(store);
        let needs_no_table = clients.has_only_s3 && !settings.names_table && !had_table;
        let default = if needs_no_table { LockKind::S3 } else { LockKind::DynamoDb };
        let table = Arc::new(DynamoTable::new(clients.dynamodb.clone(), &settings.table));
        let locks =
            Locks::new(settings.lock.unwrap_or(default), table, store.clone(), &settings.prefix)
                .reached_at(
                    clients.place_of_bucket(&settings.bucket),
                    clients.place_of_table(&settings.table),
                );
        let cloud = (settings.cloud != CloudTrust::Off)
            .then(|| Arc::new(Ec2::new(&clients.sdk, None)) as Arc<dyn Cloud>);
        Ok(Stores { bucket: store.clone(), checks: store, locks, time: clients.time, cloud })
    }
}
