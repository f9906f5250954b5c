//! Tests backup and restore with a store that throttles and refuses requests. The errors are those of "Error responses" in the
//! S3 API reference.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use anyhow::{Result, ensure};
use axum::Router;
use axum::extract::{DefaultBodyLimit, State};
use axum::http::{HeaderMap, Method, StatusCode, Uri};
use axum::response::{IntoResponse as _, Response};
use bytes::Bytes;
use parking_lot::Mutex;
use saturn_chaos_tests::damage::{FileKind, flip_bit};
use saturn_chaos_tests::remote_write::Series;
use saturn_chaos_tests::{Cluster, ClusterOptions, LogTolerance, ObjectStore, eventually};

use crate::archive::{ARCHIVED_WITHIN, DAY, DAYS, INTERVALS, fill, first_day, wait_archived};

const THROTTLE_EVERY: usize = 10;

/// A 403 for reads of the objects whose path contains a text.
#[derive(Clone)]
struct Refusal {
    code: &'static str,
    path: String,
}

/// A proxy in front of a store.
struct Gate {
    store: String,
    requests: AtomicUsize,
    refusal: Mutex<Option<Refusal>>,
}

fn error(status: StatusCode, code: &str) -> Response {
    let body = format!("<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<Error><Code>{code}</Code></Error>");
    (status, [("content-type", "application/xml")], body).into_response()
}

async fn respond(
    State(gate): State<Arc<Gate>>,
    method: Method,
    uri: Uri,
    headers: HeaderMap,
    body: Bytes,
) -> Response {
    if gate.requests.fetch_add(1, Ordering::Relaxed).is_multiple_of(THROTTLE_EVERY) {
        return error(StatusCode::SERVICE_UNAVAILABLE, "SlowDown");
    }
    let refusal = gate.refusal.lock().clone();
    if let Some(refusal) =
        refusal.filter(|refusal| method == Method::GET && uri.path().contains(&refusal.path))
    {
        return error(StatusCode::FORBIDDEN, refusal.code);
    }

    let request = reqwest::Client::new().request(method, format!("http://{}{uri}", gate.store));
    let response = request.headers(headers).body(body).send().await.expect("the store responds");
    (response.status(), response.headers().clone(), response.bytes().await.expect("a body")).into_response()
}

async fn start_node(environment: &[(String, String)]) -> Result<Cluster> {
    let url = format!("--archive.url=s3://{}/one", ObjectStore::BUCKET);
    let flags = ["--web.enable-admin-api", "--cluster.shards=1", "--archive.release-above=100", &url];
    let mut cluster = Cluster::start_with(ClusterOptions {
        nodes: 1,
        environment: environment.to_vec(),
        extra_args: flags.map(str::to_owned).into(),
        intervals: INTERVALS.into(),
        ..ClusterOptions::default()
    })
    .await?;
    cluster.tolerate(LogTolerance::Warnings);
    Ok(cluster)
}

async fn wait_for_day(cluster: &Cluster, day: i64, samples: u64) -> Result<()> {
    eventually("the day is restored", ARCHIVED_WITHIN, async || {
        let end = first_day() + (day + 1) * DAY - 1;
        let found = cluster.endpoint(0, "old").query("sum(count_over_time(load[1d]))", end).await?;
        Ok((found.single()? == samples.to_string()).then_some(()))
    })
    .await
}

async fn wait_for_obstacle(cluster: &Cluster, code: &str) -> Result<()> {
    let range = eventually("the refusal is named", ARCHIVED_WITHIN, async || {
        let listing = cluster
            .spawn_saturnctl(0, &["shard", "missing"])
            .await?
            .unwrap_or_else(|error| error.to_string());
        Ok(listing.lines().find(|line| line.contains(code)).map(str::to_owned))
    })
    .await?;
    ensure!(range.contains("waiting:"), "{range}");
    Ok(())
}

async fn check_verification(cluster: &Cluster, gate: &Gate) -> Result<()> {
    for (code, expected) in [("AccessDenied", "exit status: 6"), ("RequestTimeTooSkewed", "exit status: 1")] {
        *gate.refusal.lock() = Some(Refusal { code, path: "/day/".to_owned() });
        let said = format!("{:?}", cluster.spawn_saturnctl(0, &["archive", "verify"]).await?);
        ensure!(said.contains(expected) && said.contains(code) && !said.contains("DAMAGED"), "{said}");
    }
    Ok(())
}

async fn check_healing(cluster: &mut Cluster, gate: &Gate, samples_per_day: u64) -> Result<()> {
    cluster.tolerate(LogTolerance::Errors);
    cluster.flush_and_compact().await?;
    cluster.terminate(0).await?;
    for table in FileKind::Samples.files(&cluster.nodes()[0].data_dir) {
        flip_bit(&table, 100, 0)?;
    }
    *gate.refusal.lock() = Some(Refusal { code: "InvalidAccessKeyId", path: "/day/".to_owned() });
    cluster.restart(0).await?;
    cluster.endpoint(0, "old").post_form("/api/v1/admin/tsdb/scrub", &[]).await?;
    wait_for_obstacle(cluster, "InvalidAccessKeyId").await?;

    *gate.refusal.lock() = None;
    for day in 0..DAYS {
        wait_for_day(cluster, day, samples_per_day).await?;
    }
    Ok(())
}

/// A late sample must be merged with an object that the store refuses, whose raw samples the node lacks.
async fn check_refused_upload(environment: &[(String, String)], gate: &Gate, samples: u64) -> Result<()> {
    let cluster = start_node(environment).await?;
    cluster.spawn_saturnctl(0, &["archive", "restore", "--yes", "--samples", "0"]).await??;
    *gate.refusal.lock() = Some(Refusal { code: "AccessDenied", path: "/day/".to_owned() });
    let late = Series::new(&[("__name__", "late")], &[(first_day() + 1, 1.0)]);
    cluster.endpoint(0, "old").write(&[late]).await?.check(204, "")?;
    cluster.flush_and_compact().await?;

    for command in [&["archive", "save"][..], &["archive", "save", "--accept-loss"]] {
        let said = format!("{:?}", cluster.spawn_saturnctl(0, command).await?);
        ensure!(said.contains("AccessDenied") && !said.contains("object-lost"), "{said}");
    }
    *gate.refusal.lock() = None;
    eventually("the archive has all samples", ARCHIVED_WITHIN, async || {
        cluster.spawn_saturnctl(0, &["archive", "save"]).await??;
        let verified = cluster.spawn_saturnctl(0, &["archive", "verify"]).await??;
        ensure!(verified.contains(&format!(" {} samples", samples + 1)), "{verified}");
        Ok(Some(()))
    })
    .await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn refused_objects_are_awaited_and_never_count_as_lost() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let store = ObjectStore::start(dir.path()).await?;
    let gate =
        Arc::new(Gate { store: store.address().to_owned(), requests: 0.into(), refusal: Mutex::default() });
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
    let mut environment = store.environment();
    environment.push(("AWS_ENDPOINT".to_owned(), format!("http://{}", listener.local_addr()?)));
    let routes =
        Router::new().fallback(respond).layer(DefaultBodyLimit::disable()).with_state(Arc::clone(&gate));
    tokio::spawn(async { axum::serve(listener, routes).await });

    let cluster = start_node(&environment).await?;
    let samples = fill(&cluster.endpoint(0, "old")).await?;
    let samples_per_day = samples / DAYS.unsigned_abs();
    wait_archived(&cluster, 0, samples).await?;
    cluster.finish().await?;

    let mut cluster = start_node(&environment).await?;
    *gate.refusal.lock() = Some(Refusal { code: "RequestTimeTooSkewed", path: "/day/".to_owned() });
    let restore = cluster.spawn_saturnctl(0, &["archive", "restore", "--yes"]);
    wait_for_obstacle(&cluster, "RequestTimeTooSkewed").await?;

    let middle_day = jiff::Timestamp::from_millisecond(first_day() + DAY)?.strftime("/day/%F").to_string();
    *gate.refusal.lock() = Some(Refusal { code: "AccessDenied", path: middle_day });
    wait_for_day(&cluster, 0, samples_per_day).await?;
    wait_for_obstacle(&cluster, "AccessDenied").await?;

    *gate.refusal.lock() = None;
    for day in 0..DAYS {
        wait_for_day(&cluster, day, samples_per_day).await?;
    }
    let reports = format!("{:?} {}", restore.await?, cluster.log_text(0)?);
    ensure!(!reports.contains("object-lost") && !reports.contains("err-saturn-data-loss"), "{reports}");
    check_verification(&cluster, &gate).await?;
    *gate.refusal.lock() = None;
    check_healing(&mut cluster, &gate, samples_per_day).await?;
    cluster.finish().await?;

    check_refused_upload(&environment, &gate, samples).await
}
