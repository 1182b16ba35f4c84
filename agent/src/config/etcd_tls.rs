//! How the agent logs in to etcd: certificates for the client port, and the name and password of an etcd
//! user.
//!
//! The settings are those of etcdctl, with the names of its API version 3 (`ETCDCTL_CACERT`) and version 2
//! (`ETCDCTL_CA_FILE`), because kube-aws sets both. Without them the agent uses etcd's own files. The files are
//! not opened here: they may be renewed at any time.

use crate::config::variables::{Environment, incomplete, wrong};
use agent_host::etcd::client::{Certificates, User};
use agent_runtime::exit::{Code, Problem};
use protocol::{cluster::Seat, url::MemberUrl};
use std::path::PathBuf;

const CA: [&str; 2] = ["ETCDCTL_CACERT", "ETCDCTL_CA_FILE"];
const CERTIFICATE: [&str; 2] = ["ETCDCTL_CERT", "ETCDCTL_CERT_FILE"];
const KEY: [&str; 2] = ["ETCDCTL_KEY", "ETCDCTL_KEY_FILE"];
/// Its value is `name` or `name:password`.
pub(super) const USER: &str = "ETCDCTL_USER";
const PASSWORD: &str = "ETCDCTL_PASSWORD";

/// The certificates for the members' client ports; `None` if they have no TLS. Either all members have it or
/// none.
pub(super) fn certificates(
    env: &Environment,
    seats: &[Seat],
    own_seat: &Seat,
) -> Result<Option<Certificates>, Problem> {
    same_scheme(env, own_seat)?;
    let is_secure = |seat: &&Seat| MemberUrl::new(&seat.client_url).is_secure();
    let secure = seats.iter().filter(is_secure).count();
    if secure == 0 {
        return Ok(None);
    }
    if secure < seats.len() {
        let urls: Vec<&str> = seats.iter().map(|seat| seat.client_url.as_str()).collect();
        let wanted = "https:// for all members, or http:// for all";
        return Err(wrong("REQUORUM_CLIENT_URLS", &urls.join(","), wanted));
    }
    let of_etcd = |name: &str| env.get(name).map(PathBuf::from).filter(|file| file.is_absolute());
    let ca = path(env, CA)?.or_else(|| of_etcd("ETCD_TRUSTED_CA_FILE")).ok_or_else(|| {
        let sentence = format!(
            "the client URL of {} begins with https://, but {} is not set",
            own_seat.name, CA[0]
        );
        Problem::new(Code::Usage, sentence)
            .next("set ETCDCTL_CACERT to the file of the CA that signed etcd's certificates")
    })?;
    let own = match (path(env, CERTIFICATE)?, path(env, KEY)?) {
        (Some(certificate), Some(key)) => Some((certificate, key)),
        // An etcd with this CA asks each client for a certificate, also itself, so etcd's certificate permits client
        // authentication ([SRC] client/pkg/transport/listener.go `ServerConfig`; server/embed/serve.go).
        (None, None) => {
            let pair = |certificate: &str, key: &str| Some((of_etcd(certificate)?, of_etcd(key)?));
            let own = pair("ETCD_CLIENT_CERT_FILE", "ETCD_CLIENT_KEY_FILE");
            own.or_else(|| pair("ETCD_CERT_FILE", "ETCD_KEY_FILE"))
                .filter(|_| env.contains_key("ETCD_TRUSTED_CA_FILE"))
        }
        (certificate, _) => {
            let (set, missing) = match certificate {
                Some(_) => (CERTIFICATE[0], KEY[0]),
                None => (KEY[0], CERTIFICATE[0]),
            };
            let sentence =
                format!("{set} is set, but {missing} is not: a certificate needs its key");
            return Err(incomplete(set, sentence).next(format!("set {missing}=FILE")));
        }
    };
    Ok(Some(Certificates { ca, own, host: MemberUrl::new(&own_seat.client_url).name().to_owned() }))
}

/// The etcd user that the agent logs in as, read as etcdctl reads it: if `ETCDCTL_PASSWORD` is set, all of
/// `ETCDCTL_USER` is the name. Without any password etcdctl asks for one at the terminal; here that is an
/// error.
pub(super) fn user(env: &Environment) -> Result<Option<User>, Problem> {
    let Some(value) = env.get(USER) else { return Ok(None) };
    let (name, password) = match (env.get(PASSWORD), value.split_once(':')) {
        (Some(password), _) => (value.as_str(), password.as_str()),
        (None, Some(both)) => both,
        (None, None) => {
            return Err(incomplete(USER, format!("{USER} is set without a password"))
                .next(format!("set {PASSWORD}=..., in a file readable only by root")));
        }
    };
    Ok(Some(User { name: name.to_owned(), password: password.to_owned() }))
}

/// Checks that etcd listens with the scheme of its client URL. If one has TLS and the other has not, etcd
/// never answers, and the agent would report a member without a quorum.
fn same_scheme(env: &Environment, own_seat: &Seat) -> Result<(), Problem> {
    let key = "ETCD_LISTEN_CLIENT_URLS";
    let Some(listens) = env.get(key) else { return Ok(()) };
    let scheme = MemberUrl::new(&own_seat.client_url).scheme;
    let is_same = |url: &str| MemberUrl::new(url.trim()).scheme == scheme;
    if listens.split(',').any(is_same) {
        return Ok(());
    }
    let wanted =
        format!("{scheme}://..., as clients reach {} at {}", own_seat.name, own_seat.client_url);
    Err(wrong(key, listens, &wanted))
}

/// The path that is set by either name. The newer name wins.
fn path(env: &Environment, names: [&str; 2]) -> Result<Option<PathBuf>, Problem> {
    let set = names.iter().find_map(|name| env.get(*name).map(|text| (*name, text)));
    let Some((name, text)) = set else { return Ok(None) };
    let path = PathBuf::from(text);
    if path.is_absolute() {
        return Ok(Some(path));
    }
    Err(wrong(name, text, "an absolute path"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::cluster::SeatId;

    fn seats(schemes: &[&str]) -> Vec<Seat> {
        let seat = |(at, scheme): (usize, &&str)| Seat {
            id: SeatId(u8::try_from(at).expect("few")),
            name: format!("etcd{at}"),
            peer_url: format!("https://etcd{at}.internal:2380"),
            client_url: format!("{scheme}://etcd{at}.internal:2379"),
        };
        schemes.iter().enumerate().map(seat).collect()
    }

    fn settled(schemes: &[&str], set: &[(&str, &str)]) -> Result<Option<Certificates>, Problem> {
        let env = set.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
        let seats = seats(schemes);
        certificates(&env, &seats, &seats[0])
    }

    #[test]
    fn both_names_are_read() {
        let newer = [("ETCDCTL_CACERT", "/ca"), ("ETCDCTL_CERT", "/c"), ("ETCDCTL_KEY", "/k")];
        let older =
            [("ETCDCTL_CA_FILE", "/ca"), ("ETCDCTL_CERT_FILE", "/c"), ("ETCDCTL_KEY_FILE", "/k")];
        let both = [&newer[..], &older[..]].concat();
        let own = Some(("/c".into(), "/k".into()));
        let wanted = Certificates { ca: "/ca".into(), own, host: "etcd0.internal".into() };
        for set in [&newer[..], &older[..], &both[..]] {
            assert_eq!(settled(&["https", "https"], set), Ok(Some(wanted.clone())));
        }
        assert_eq!(settled(&["http", "http"], &both), Ok(None), "nobody asks for them");
    }

    #[test]
    fn etcds_own_files_are_the_default() {
        let files = [
            ("ETCD_TRUSTED_CA_FILE", "/ca"),
            ("ETCD_CERT_FILE", "/server"),
            ("ETCD_KEY_FILE", "/server-key"),
        ];
        let read = |set: &[(&str, &str)]| {
            let found = settled(&["https"], set).expect("sound").expect("certificates");
            (found.ca, found.own.map(|(certificate, _)| certificate))
        };
        assert_eq!(read(&files), ("/ca".into(), Some("/server".into())));
        let agents = [("ETCDCTL_CACERT", "/b"), ("ETCDCTL_CERT", "/c"), ("ETCDCTL_KEY", "/k")];
        assert_eq!(read(&[&files[..], &agents[..]].concat()), ("/b".into(), Some("/c".into())));
        let client = [("ETCD_CLIENT_CERT_FILE", "/c"), ("ETCD_CLIENT_KEY_FILE", "/k")];
        assert_eq!(read(&[&files[..], &client[..]].concat()).1, Some("/c".into()));
        let asks_nobody = [("ETCDCTL_CACERT", "/b"), files[1], files[2]];
        assert_eq!(read(&asks_nobody), ("/b".into(), None));
    }

    #[test]
    fn unusable_settings_are_refused_by_name() {
        let ca = ("ETCDCTL_CACERT", "/ca");
        let refused = |schemes: &[&str], set: &[(&str, &str)], named: &str| {
            let problem = settled(schemes, set).expect_err(named);
            assert!(problem.sentence.contains(named) && problem.code == Code::Usage, "{problem}");
        };
        refused(&["https", "http"], &[ca], "REQUORUM_CLIENT_URLS");
        refused(&["https"], &[], "ETCDCTL_CACERT");
        refused(&["https"], &[ca, ("ETCDCTL_CERT", "/c")], "ETCDCTL_KEY");
        refused(&["https"], &[ca, ("ETCDCTL_KEY", "/k")], "ETCDCTL_CERT");
        refused(&["https"], &[("ETCDCTL_CACERT", "ca.pem")], "ETCDCTL_CACERT");
        let listens = |urls| ("ETCD_LISTEN_CLIENT_URLS", urls);
        refused(&["http"], &[listens("https://0.0.0.0:2379")], "ETCD_LISTEN_CLIENT_URLS");
        refused(&["https"], &[ca, listens("http://0.0.0.0:2379")], "ETCD_LISTEN_CLIENT_URLS");
        let both = "http://127.0.0.1:2379, https://10.0.0.1:2379";
        assert!(settled(&["https"], &[ca, listens(both)]).is_ok());
        assert!(settled(&["http"], &[listens(both)]).is_ok());
        refused(&["https"], &[("ETCDCTL_CA_FILE", "ca.pem")], "ETCDCTL_CA_FILE");
    }

    #[test]
    fn users_are_read_as_etcdctl_reads_them() {
        let read = |set: &[(&str, &str)]| {
            let env = set.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
            user(&env.collect()).map(|user| user.map(|user| (user.name, user.password)))
        };
        let is = |name: &str, password: &str| Ok(Some((name.to_owned(), password.to_owned())));
        assert_eq!(read(&[(PASSWORD, "p")]), Ok(None), "nobody's");
        assert_eq!(read(&[(USER, "root:a:b")]), is("root", "a:b"));
        assert_eq!(read(&[(USER, "root"), (PASSWORD, "a:b")]), is("root", "a:b"));
        assert_eq!(read(&[(USER, "a:b"), (PASSWORD, "p")]), is("a:b", "p"));
        assert!(read(&[(USER, "root")]).expect_err("none").sentence.contains(USER));
        let shown = format!("{:?}", User { name: "root".into(), password: "secret".into() });
        assert!(shown.contains("root") && !shown.contains("secret"), "{shown}");
    }
}
