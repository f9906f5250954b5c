//! Black-box tests: real binaries, real peers, real disks that fail.
//!
//! * `harness`: the tools of these tests do what they claim.
//! * `road`: Prometheus in, PromQL out, the answers equal Prometheus's own; one node dies on the way.
//! * `ack`: what was acked is there after all nodes were killed, and after all disks lost power.
//! * `aggregation`: a node alone aggregates at its storage engine, and answers the same.
//! * `crash`: the storage engine alone, under power cuts at every named step.
//! * `users`: passwords, certificates and TLS of the HTTP API; `keys`: API keys, on all nodes and on one that is cut off.
//! * `isolation`: no endpoint shows a tenant anything of another one.
//! * `sign_in`: roles of people, whom an OpenID provider knows, and of programs with its tokens or a certificate.
//! * `senders`: Prometheus, vmagent and promtool over TLS, with keys.
//! * `node_tls`: nodes that recognise each other by certificates.
//! * `audit`: the log shows who did what, and whether it was changed.
//! * `deletion`: series deleted over HTTP, on all replicas.
//! * `bad_input`: what senders and clients get wrong, and tenants kept apart.
//! * `query_api`: statistics, limits, compression and pages about the server.
//! * `clients`: answers are as Prometheus describes them, and as Grafana wants them.
//! * `exemplars`: exemplars and metadata, in from a real Prometheus, and out as it has them.
//! * `compliance`: the public compliance queries, against a real Prometheus.
//! * `histograms`: native histograms in, through kills, and out by every door, as Prometheus has them.
//! * `remote_write2`: remote-write 2.0, and its counts of what was written.
//! * `guests`: packets and processes that do not belong to the cluster change nothing; a secret is rotated under load.
//! * `hostile`: queries that are made to cost are refused cheaply, and the node lives.
//! * `refusals`: a node that should not start does not, and says why.
//! * `operator`: `saturnctl` against a whole and a damaged cluster.
//! * `command_line`: `saturnctl` as scripts use it: exit codes, streams, times.
//! * `offline`: a data directory from outside, by `saturnctl storage`.
//! * `roles`: nodes that store nothing.
//! * `tenants`: shards, retention and limits of tenants change under load.
//! * `start`: a node that replays its log says so.
//! * `lost_disk`: a data directory that went back in time is noticed by what others remember, and repaired.
//! * `repair`: replicas that missed late samples get them.
//! * `moves`: nodes join, drain, die and are replaced under load; shards move, and nothing acked is lost or missed.
//! * `move_steps`: participants of a move die at its named steps, each once or several at a time, come back, and the
//!   move goes on by itself.
//! * `listening`: nodes that listen on all addresses, and how one sends its clients away before it stops.
//! * `joining`: nodes find each other and form one cluster, by lists and names in any order, and by names that are silent.
//! * `clocks`: clocks that jump by an hour or a year delete nothing, and refuse no write for good.
//! * `disk_errors`: disks that fail for a moment are used again.
//! * `outages`: what can still be seen, and what is said about it, while nodes are gone or do not reach each other.
//! * `fault_table`: some rows of `make faults`.
//! * `settings`: nodes that are told different things about tenants, and one that is full of series.
//! * `formats`: data directories that earlier versions wrote.
//! * `chart`: the Helm chart makes what Kubernetes accepts; `pods`: its pods with the files of the image, by name, through
//!   a rolling update.
//! * `watching`: alert rules, runbooks and dashboards agree with the metrics of the nodes and with each other.
//! * `config_api`: rules and Alertmanager configurations are managed as in Cortex.
//! * `kept_samples`: what is kept for years answers as all samples do.
//! * `peers`: Prometheus and amtool as clients of the built-in Alertmanager, mails and webhooks.
//! * `owners`: who evaluates or notifies dies at named steps; no alert is lost.
//! * `latency`: how soon people hear.
//! * `limits`: each limit of a tenant is reached; `rates`: nodes share them; `breaker`: too many series; `life`: tenants from
//!   their creation to their end, their usage, and their queries.
//! * `agent`: `saturn-agent` collects as its peers do, and delivers through outages.
//! * `demo`: `saturn demo` comes up, answers, and leaves nothing behind.
//! * `pages`: people find their way through the pages of the browser.
//! * `readme`: the commands of the README work as they are written.

mod access;
mod agent;
mod alerting;
mod api;
mod archive;
mod deploy;
mod faults;
mod members;
mod retention;
mod senders;
mod tenants;
mod tools;
