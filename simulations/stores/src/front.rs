//! An HTTP server in front of a store, which changes answers as another store would give them.
//!
//! It works on the bytes of HTTP/1.1, because a library would add the very headers that tests leave out. Each
//! connection carries one request.

use std::{
    io::{self, BufRead, BufReader, Read as _, Write as _},
    net::TcpStream,
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::{net::TcpListener, task::JoinSet};

/// A request or an answer.
#[derive(Clone, Debug)]
pub struct Message {
    /// The first line and the headers.
    head: Vec<String>,
    /// The body.
    pub body: Vec<u8>,
    /// The silence between the headers and the body.
    pause: Duration,
}

impl Message {
    /// A response.
    pub fn answer(status: u16, body: &str) -> Self {
        let head =
            vec![format!("HTTP/1.1 {status} Status"), format!("content-length: {}", body.len())];
        Self { head, body: body.into(), pause: Duration::ZERO }
    }

    /// An error response of S3.
    pub fn error(status: u16, code: &str) -> Self {
        Self::answer(
            status,
            &format!("<?xml version=\"1.0\"?>\n  <Error><Code>{code}</Code></Error>"),
        )
    }

    /// Whether the request has this method, and `part` in its URL.
    pub fn is(&self, method: &str, part: &str) -> bool {
        self.head[0].starts_with(method) && self.head[0].contains(part)
    }

    /// The value of a header.
    pub fn header(&self, name: &str) -> Option<&str> {
        let mut all = self.head.iter().filter_map(|line| line.split_once(": "));
        all.find(|(found, _)| found.eq_ignore_ascii_case(name)).map(|(_, value)| value)
    }

    /// Removes a header.
    pub fn without(mut self, header: &str) -> Self {
        self.head.retain(|line| !line.starts_with(header));
        self
    }

    /// Sets a header.
    pub fn with(mut self, header: &str, value: &str) -> Self {
        self = self.without(header);
        self.head.push(format!("{header}: {value}"));
        self
    }

    /// The answer in one chunk, unless it has no body.
    pub fn chunked(mut self) -> Self {
        if !self.body.is_empty() && self.header("transfer-encoding").is_none() {
            self.head.push("transfer-encoding: chunked".into());
            let size = format!("{:x}\r\n", self.body.len());
            self.body = [size.as_bytes(), &self.body, b"\r\n0\r\n\r\n"].concat();
        }
        self
    }

    /// The same, with a body that comes so long after the headers.
    pub fn with_late_body(self, pause: Duration) -> Self {
        Self { pause, ..self }
    }

    fn read_head(from: &mut impl BufRead) -> Self {
        let head = from.lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
        Self { head, body: Vec::new(), pause: Duration::ZERO }
    }

    fn write(&self, mut to: &TcpStream) -> io::Result<()> {
        let head = self.head.join("\r\n") + "\r\nconnection: close\r\n\r\n";
        to.set_nodelay(true)?;
        to.write_all(head.as_bytes())?;
        std::thread::sleep(self.pause);
        to.write_all(&self.body)
    }

    fn send(&self, url: &str) -> io::Result<Self> {
        let stream = TcpStream::connect(url.trim_start_matches("http://"))?;
        self.write(&stream)?;
        let mut from = BufReader::new(stream);
        let mut answer = Self::read_head(&mut from);
        from.read_to_end(&mut answer.body)?;
        Ok(answer)
    }
}

/// Makes the answer to a request. The second argument passes the request on to the store.
type Rule = dyn Fn(&Message, &dyn Fn() -> Message) -> Message + Send + Sync;

struct Shared {
    store: String,
    rule: Mutex<Arc<Rule>>,
    requests: Mutex<Vec<Message>>,
}

/// The running server. It ends when this is dropped.
pub struct Front {
    /// Its endpoint.
    pub url: String,
    shared: Arc<Shared>,
    _task: JoinSet<()>,
}

impl std::fmt::Debug for Front {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Front").field("url", &self.url).finish_non_exhaustive()
    }
}

impl Front {
    /// Passes all requests on to the URL `store`.
    pub async fn start(store: String) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let url = format!("http://{}", listener.local_addr().expect("its address"));
        let rule: Arc<Rule> = Arc::new(|_, pass| pass());
        let shared = Arc::new(Shared { store, rule: Mutex::new(rule), requests: Mutex::default() });
        let (mut task, own) = (JoinSet::new(), Arc::clone(&shared));
        task.spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let own = Arc::clone(&own);
                // a client notices by itself if the connection breaks
                std::thread::spawn(move || own.serve(&stream.into_std()?));
            }
        });
        Self { url, shared, _task: task }
    }

    /// Answers by this rule from now on, and forgets the requests so far.
    /// A response.
    pub fn answer(
        &self,
        rule: impl Fn(&Message, &dyn Fn() -> Message) -> Message + Send + Sync + 'static,
    ) {
        *self.shared.rule.lock().expect("no panic") = Arc::new(rule);
        self.shared.requests.lock().expect("no panic").clear();
    }

    /// Gives `answer` to the chosen requests, and passes on the others.
    /// A response.
    pub fn answer_if(
        &self,
        chosen: impl Fn(&Message) -> bool + Send + Sync + 'static,
        answer: Message,
    ) {
        self.answer(move |request, pass| if chosen(request) { answer.clone() } else { pass() });
    }

    /// Counts requests, but not the SDK's repetitions: a busy machine causes those at random.
    pub fn count(&self, chosen: impl Fn(&Message) -> bool) -> usize {
        let is_first = |request: &&Message| {
            request.header("amz-sdk-request").is_none_or(|it| it.contains("attempt=1"))
        };
        let all = self.shared.requests.lock().expect("no panic");
        all.iter().filter(is_first).filter(|request| chosen(request)).count()
    }
}

impl Shared {
    fn serve(&self, stream: &TcpStream) -> io::Result<()> {
        stream.set_nonblocking(false)?;
        let mut from = BufReader::new(stream);
        let mut request = Message::read_head(&mut from);
        if request.head.is_empty() {
            return Ok(());
        }
        self.requests.lock().expect("no panic").push(request.clone());
        let size = request.header("content-length").map_or(0, |it| it.parse().expect("a number"));
        from.take(size).read_to_end(&mut request.body)?;
        let rule = Arc::clone(&self.rule.lock().expect("no panic"));
        let pass = || request.send(&self.store).unwrap_or_else(|_| Message::answer(502, ""));
        rule(&request, &pass).write(stream)
    }
}
