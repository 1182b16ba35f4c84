//! A server for the one call that agents make to EC2: DescribeInstances, which tells whether instances were
//! terminated.
//!
//! In: an address, and the states that the drill sets. Out: a running server. If one of the instances is
//! unknown, it refuses the whole call, as EC2 does. It accepts any credentials. `tests/cloud_contract`
//! tests which answers agents trust.

use http_body_util::BodyExt as _;
use hyper::{
    Request, Response, StatusCode, body::Incoming, server::conn::http1, service::service_fn,
};
use hyper_util::rt::TokioIo;
use std::{
    collections::BTreeMap,
    io,
    net::SocketAddr,
    sync::{Arc, Mutex, PoisonError},
};
use tokio::{
    net::{TcpListener, TcpStream},
    task::{JoinHandle, JoinSet},
};

type Instances = Arc<Mutex<BTreeMap<String, &'static str>>>;

/// A running server. It ends when this is dropped.
#[derive(Debug)]
pub struct CloudServer {
    address: SocketAddr,
    instances: Instances,
    task: JoinHandle<()>,
}

impl CloudServer {
    /// Starts a server at `listen` (port 0: any free port).
    ///
    /// # Errors
    /// If the address is in use.
    pub async fn start(listen: SocketAddr) -> io::Result<Self> {
        let listener = TcpListener::bind(listen).await?;
        let (address, instances) = (listener.local_addr()?, Instances::default());
        let task = tokio::spawn(serve(listener, Arc::clone(&instances)));
        Ok(Self { address, instances, task })
    }

    /// The endpoint for `AWS_ENDPOINT_URL_EC2`.
    pub fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    /// Sets an instance to running.
    pub fn run(&self, id: &str) {
        self.put(id, "running");
    }

    /// Sets an instance to terminated.
    pub fn terminate(&self, id: &str) {
        self.put(id, "terminated");
    }

    fn put(&self, id: &str, state: &'static str) {
        let mut instances = self.instances.lock().unwrap_or_else(PoisonError::into_inner);
        instances.insert(id.to_owned(), state);
    }
}

impl Drop for CloudServer {
    fn drop(&mut self) {
        self.task.abort(); // the task owns the connections, so they end too
    }
}

async fn serve(listener: TcpListener, instances: Instances) {
    let mut calls = JoinSet::new();
    loop {
        let accepted = listener.accept().await;
        while calls.try_join_next().is_some() {}
        if let Ok((stream, _)) = accepted {
            calls.spawn(answer(stream, Arc::clone(&instances)));
        }
    }
}

/// Handles one call on one connection.
async fn answer(stream: TcpStream, instances: Instances) -> hyper::Result<()> {
    let service = service_fn(|call: Request<Incoming>| async {
        let form = call.into_body().collect().await?.to_bytes();
        let (status, body) = described(&String::from_utf8_lossy(&form), &instances);
        let mut answer = Response::new(body);
        *answer.status_mut() = status;
        hyper::Result::Ok(answer)
    });
    http1::Builder::new().keep_alive(false).serve_connection(TokioIo::new(stream), service).await
}

fn described(form: &str, instances: &Instances) -> (StatusCode, String) {
    let instances = instances.lock().unwrap_or_else(PoisonError::into_inner);
    let fields = form.split('&').filter_map(|field| field.split_once('='));
    let asked: Vec<&str> =
        fields.filter(|(name, _)| name.starts_with("InstanceId.")).map(|(_, id)| id).collect();
    let unknown: Vec<&str> =
        asked.iter().copied().filter(|id| !instances.contains_key(*id)).collect();
    if !unknown.is_empty() {
        let ids = unknown.join(", ");
        let error = format!(
            "<Response><Errors><Error><Code>InvalidInstanceID.NotFound</Code>\
             <Message>The instance IDs '{ids}' do not exist</Message></Error></Errors></Response>"
        );
        return (StatusCode::BAD_REQUEST, error);
    }
    let item = |id: &&str| {
        format!(
            "<item><instanceId>{id}</instanceId><instanceState><name>{}</name></instanceState></item>",
            instances[*id]
        )
    };
    let items: String = asked.iter().map(item).collect();
    let body = format!(
        "<DescribeInstancesResponse><reservationSet><item><ownerId>123456789012</ownerId>\
         <instancesSet>{items}</instancesSet></item></reservationSet></DescribeInstancesResponse>"
    );
    (StatusCode::OK, body)
}
