//! Checks which answers of EC2 prove that a machine was terminated (`docs/protocol/fences.md#cloud-evidence`).
//!
//! A server on loopback sends incomplete, contradictory and wrong answers. Most contain `terminated`, and
//! none may count. moto, an independent implementation, shows what EC2 answers.

mod fake_ec2;
use agent_aws::aws::{AwsClients, AwsOverrides, clients, ec2::Ec2};
use agent_ports::cloud::{Cloud, CloudError};
use aws_sdk_s3::config::timeout::TimeoutConfig;
use fake_ec2::{FakeEc2, Response};
use protocol::{
    cluster::Instance,
    observation::InstanceState::{self, Present, Terminated, Unlisted},
};
use sim_stores::moto;
use std::time::Duration;

const ME: &str = "i-0aaaaaaaaaaaaaaa0";
const GONE: &str = "i-0aaaaaaaaaaaaaaa1";
const THIRD: &str = "i-0aaaaaaaaaaaaaaa2";
/// An instance id in the short form from before 2016.
const OLD: &str = "i-0aaaaaa3";
/// An id from `/etc/machine-id`.
const NO_ID: &str = "4c4c4544003757108052b4c04f384833";

type QueryResult = Result<Vec<(Instance, InstanceState)>, CloudError>;

/// A client for this endpoint.
async fn ec2(url: &str, region: &str, timeout: Duration) -> Ec2 {
    let settings = AwsOverrides {
        region: Some(region.to_owned()),
        credentials: Some(("contract".into(), "secret".into())),
        ..AwsOverrides::default()
    };
    let AwsClients { sdk, .. } = clients(&settings).await.expect("a region is set");
    let timeouts = TimeoutConfig::builder().operation_timeout(timeout).build();
    Ec2::new(&sdk.to_builder().timeout_config(timeouts).build(), Some(url.to_owned()))
}

async fn query(ec2: &Ec2, me: &str, machines: &[&str]) -> QueryResult {
    let machines: Vec<Instance> = machines.iter().map(|id| Instance((*id).to_owned())).collect();
    Ok(ec2.instance_states(&Instance(me.to_owned()), &machines).await?.0)
}

/// Asks a fake EC2 about `GONE` and `THIRD`. Returns the result and the requests.
async fn query_fake(responses: Vec<Response>, timeout: Duration) -> (QueryResult, Vec<String>) {
    let fake_ec2 = FakeEc2::with_responses(responses).await;
    let result =
        query(&ec2(&fake_ec2.url(), "eu-central-1", timeout).await, ME, &[GONE, THIRD]).await;
    (result, fake_ec2.requests())
}

const TIMEOUT: Duration = Duration::from_secs(60);

/// The answer for instances in these states, each in a reservation of its own.
fn instances_answer(states: &[(&str, &str)]) -> String {
    let item = |(id, state): &(&str, &str)| {
        format!(
            "<item><reservationId>r-1</reservationId><instancesSet><item><instanceId>{id}</instanceId><imageId>ami-1</imageId><instanceState><code>16</code><name>{state}</name></instanceState><tagSet><item><key>a</key><value>&lt;b&gt;</value></item></tagSet></item></instancesSet></item>"
        )
    };
    let items: String = states.iter().map(item).collect();
    format!(
        "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<DescribeInstancesResponse xmlns=\"http://ec2.amazonaws.com/doc/2016-11-15/\"><requestId>1</requestId><reservationSet>{items}</reservationSet></DescribeInstancesResponse>"
    )
}

fn error_answer(status: u16, code: &str, message: &str) -> Response {
    let body = format!(
        "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<Response><Errors><Error><Code>{code}</Code><Message>{message}</Message></Error></Errors><RequestID>1</RequestID></Response>"
    );
    Response::whole(status, &body)
}

fn not_found_answer(ids: &[&str]) -> Response {
    let message = format!("The instance IDs '{}' do not exist", ids.join(", "));
    error_answer(400, "InvalidInstanceID.NotFound", &message)
}

fn pairs(of: &[(&str, InstanceState)]) -> QueryResult {
    Ok(of.iter().map(|(id, sighting)| (Instance((*id).to_owned()), *sighting)).collect())
}

#[tokio::test]
async fn only_terminated_counts_as_terminated() {
    let states =
        ["pending", "running", "shutting-down", "stopping", "stopped", "Terminated", "", "x"];
    for state in states {
        let answer = instances_answer(&[(ME, "running"), (GONE, "terminated"), (THIRD, state)]);
        let (result, _) = query_fake(vec![Response::whole(200, &answer)], TIMEOUT).await;
        assert_eq!(result, pairs(&[(GONE, Terminated), (THIRD, Present)]), "{state}");
    }
}

#[tokio::test]
async fn unknown_instances_are_left_out_of_the_next_request() {
    let responses = vec![
        not_found_answer(&[GONE]),
        Response::whole(200, &instances_answer(&[(ME, "running"), (THIRD, "terminated")])),
    ];
    let (result, asked) = query_fake(responses, TIMEOUT).await;
    assert_eq!(result, pairs(&[(GONE, Unlisted), (THIRD, Terminated)]));
    assert!(asked[0].contains(GONE) && !asked[1].contains(GONE), "{asked:?}");
    assert!(asked[0].contains("/eu-central-1/ec2/aws4_request"), "signed: {asked:?}");
}

#[tokio::test]
async fn an_omitted_instance_is_unlisted_and_the_others_count() {
    let whole = |states: &[(&str, &str)]| Response::whole(200, &instances_answer(states));
    for (responses, third) in [
        (vec![whole(&[(ME, "running"), (THIRD, "terminated")])], Terminated),
        (vec![whole(&[(ME, "running")])], Unlisted),
        (vec![not_found_answer(&[THIRD]), whole(&[(ME, "running")])], Unlisted),
    ] {
        let (result, _) = query_fake(responses, TIMEOUT).await;
        assert_eq!(result, pairs(&[(GONE, Unlisted), (THIRD, third)]));
    }
}

#[tokio::test]
async fn only_instance_ids_are_requested() {
    let answer = instances_answer(&[(ME, "running"), (OLD, "terminated")]);
    let fake_ec2 = FakeEc2::with_responses(vec![Response::whole(200, &answer)]).await;
    let ec2 = ec2(&fake_ec2.url(), "eu-central-1", TIMEOUT).await;
    let result = query(&ec2, ME, &[NO_ID, OLD, ME, "i-0AAAAAAAAAAAAAAA1", "i-1&Action=x"]).await;
    let wanted = [
        (NO_ID, Present),
        (OLD, Terminated),
        (ME, Present),
        ("i-0AAAAAAAAAAAAAAA1", Present),
        ("i-1&Action=x", Present),
    ];
    assert_eq!(result, pairs(&wanted));
    let form = format!(
        "\r\n\r\nAction=DescribeInstances&Version=2016-11-15&InstanceId.1={OLD}&InstanceId.2={ME}"
    );
    assert!(fake_ec2.requests()[0].ends_with(&form), "{:?}", fake_ec2.requests());
    let error = query(&ec2, NO_ID, &[OLD]).await.expect_err("this machine is no EC2 instance");
    assert!(error.to_string().contains("identity"), "{error}");
}

/// Answers that must not count: a description, the answers, and a part of the error message.
fn bad_answers() -> Vec<(&'static str, Vec<Response>, &'static str)> {
    let (me, gone, third) = ((ME, "running"), (GONE, "terminated"), (THIRD, "terminated"));
    let correct = instances_answer(&[me, gone, third]);
    let half = &correct[..correct.len() / 2];
    let until_closed =
        |body: &str| Response::Bytes(format!("HTTP/1.1 200 OK\r\n\r\n{body}").into());
    let whole = |states: &[(&str, &str)]| vec![Response::whole(200, &instances_answer(states))];
    let page = correct.replace("</reservationSet>", "</reservationSet><nextToken>x</nextToken>");
    let more = correct.replace("</reservationSet>", "</reservationSet><reservationSet/>");
    let long = correct.clone() + &" ".repeat(5 << 20);
    vec![
        ("this machine is missing", whole(&[gone, third]), "does not list this machine"),
        ("this machine is stopping", whole(&[(ME, "stopping"), gone, third]), "is in state"),
        ("this machine is terminated", whole(&[(ME, "terminated"), gone, third]), "is in state"),
        ("an empty list", whole(&[]), "does not list this machine"),
        ("an extra machine", whole(&[me, gone, third, (OLD, "running")]), "not requested"),
        ("two states for one machine", whole(&[me, (GONE, "running"), gone, third]), "twice"),
        ("there are more pages", vec![Response::whole(200, &page)], "incomplete list"),
        ("two sets", vec![Response::whole(200, &more)], "invalid response"),
        ("half a document", vec![Response::whole(200, half)], "invalid response"),
        ("half a document without a length", vec![until_closed(half)], "invalid response"),
        (
            "all but its last bytes",
            vec![Response::cut(200, half, correct.len())],
            "was interrupted",
        ),
        (
            "a login page",
            vec![Response::whole(200, "<html><body>terminated</body></html>")],
            "invalid response",
        ),
        ("an empty body", vec![Response::whole(200, "")], "invalid response"),
        ("a very long body", vec![Response::whole(200, &long)], "exceeds"),
        ("no permission", vec![error_answer(403, "UnauthorizedOperation", "no")], "access denied"),
        ("unknown credentials", vec![error_answer(401, "AuthFailure", "no")], "access denied"),
        (
            "throttled",
            vec![error_answer(503, "RequestLimitExceeded", "later")],
            "temporarily unavailable",
        ),
        (
            "a status of 500 with a correct body",
            vec![Response::whole(500, &correct)],
            "temporarily unavailable",
        ),
        ("a redirect with a correct body", vec![Response::whole(301, &correct)], "refused"),
        ("no answer", vec![Response::Bytes(Vec::new())], "can't be reached"),
        (
            "another region, which knows none of the machines",
            vec![not_found_answer(&[ME, GONE, THIRD])],
            "configured region",
        ),
        (
            "a machine is unknown that was not asked about",
            vec![not_found_answer(&[OLD])],
            "configured region",
        ),
        (
            "the same machine is unknown twice",
            vec![not_found_answer(&[GONE]), not_found_answer(&[GONE])],
            "configured region",
        ),
        ("an unknown machine without a name", vec![not_found_answer(&[])], "refused"),
        (
            "one machine is unknown, and then this one is missing",
            vec![not_found_answer(&[GONE]), Response::whole(200, &instances_answer(&[third]))],
            "does not list this machine",
        ),
    ]
}

#[tokio::test]
async fn bad_answers_prove_no_termination() {
    for (case, responses, word) in bad_answers() {
        let (result, _) = query_fake(responses, TIMEOUT).await;
        let error = result.expect_err(case).to_string();
        assert!(
            error.starts_with("describing EC2 instances: ") && error.contains(word),
            "{case}: {error}"
        );
    }
}

#[tokio::test]
async fn missing_answers_prove_no_termination() {
    let correct = instances_answer(&[(ME, "running"), (GONE, "terminated"), (THIRD, "terminated")]);
    let begun =
        format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{correct}", correct.len() + 1);
    for begun in [Vec::new(), begun.into_bytes()] {
        let (result, _) =
            query_fake(vec![Response::Hangs(begun)], Duration::from_millis(300)).await;
        let error = result.expect_err("no answer").to_string();
        assert!(error.contains("timed out"), "{error}");
    }
}

/// Sends moto a request that the adapter does not have. Returns the instance ids in the answer.
async fn instances(url: &str, form: &str) -> Vec<String> {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    let at = url.trim_start_matches("http://");
    let mut stream = tokio::net::TcpStream::connect(at).await.expect("moto listens");
    let scope = "AWS4-HMAC-SHA256 Credential=x/20260101/eu-central-1/ec2/aws4_request";
    let request = format!(
        "POST / HTTP/1.1\r\nhost: {at}\r\nauthorization: {scope}\r\ncontent-type: application/x-www-form-urlencoded\r\ncontent-length: {}\r\nconnection: close\r\n\r\n{form}",
        form.len()
    );
    stream.write_all(request.as_bytes()).await.expect("sent");
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.expect("an answer");
    let ids = answer.split("<instanceId>").skip(1).filter_map(|rest| rest.split('<').next());
    ids.map(ToOwned::to_owned).collect()
}

#[tokio::test]
#[ignore = "needs moto"]
async fn moto_gives_the_same_states() {
    let (_moto, url) = moto::Moto::start();
    let call = "Version=2016-11-15&Action=";
    let run = format!("{call}RunInstances&ImageId=ami-12c6146b&MinCount=3&MaxCount=3");
    let ids = instances(&url, &run).await;
    let [me, gone, there] = ids.as_slice() else { panic!("three instances: {ids:?}") };
    instances(&url, &format!("{call}TerminateInstances&InstanceId.1={gone}")).await;
    let here = ec2(&url, "eu-central-1", TIMEOUT).await;
    let wanted = [(gone.as_str(), Terminated), (there, Present), (GONE, Unlisted)];
    assert_eq!(query(&here, me, &[gone, there, GONE]).await, pairs(&wanted));
    let (_, scope) = here.instance_states(&Instance(me.clone()), &[]).await.expect("listed");
    assert_eq!(scope.as_deref(), Some("123456789012/eu-central-1"));
    let elsewhere = ec2(&url, "eu-west-1", TIMEOUT).await;
    let error = query(&elsewhere, me, &[gone]).await.expect_err("another region knows neither");
    assert!(error.to_string().contains("configured region"), "{error}");
}

#[tokio::test]
async fn next_request_has_the_time_of_ec2() {
    let Response::Bytes(no) = error_answer(400, "RequestExpired", "Request has expired") else {
        return;
    };
    let no = String::from_utf8(no).expect("text");
    let dated = no.replacen("\r\n", "\r\nDate: Tue, 01 Jan 2030 12:30:00 GMT\r\n", 1);
    let fake_ec2 =
        FakeEc2::with_responses(vec![Response::Bytes(dated.into()), Response::whole(500, "")])
            .await;
    let ec2 = ec2(&fake_ec2.url(), "eu-central-1", TIMEOUT).await;
    let error = query(&ec2, ME, &[GONE]).await.expect_err("it is refused").to_string();
    assert!(error.contains("clock is off"), "{error}");
    assert!(query(&ec2, ME, &[GONE]).await.is_err());
    let asked = fake_ec2.requests();
    assert!(asked[1].contains("\r\nx-amz-date: 20300101t12"), "{asked:?}");
}
