//! The routes below `/api/`, and who may call them. A GET changes nothing, and every change goes through [`change`].

use std::net::SocketAddr;
use std::sync::Arc;

use holdfast_security::now_s;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::actions::Action;
use crate::audit::Actor;
use crate::console::Console;
use crate::contents;
use crate::error::{Error, Result};
use crate::listing::Query;
use crate::secret::{self, Digest};
use crate::sessions::Login;
use crate::users::{Role, User};
use crate::views;

#[derive(Clone, Copy)]
pub(crate) struct Call<'a> {
    pub(crate) name: &'a str,
    pub(crate) session: &'a str,
    pub(crate) peer: SocketAddr,
}

#[derive(Deserialize)]
#[serde(untagged, expecting = "expected a user and a token")]
enum Proof {
    Token { user: String, token: String },
    Link { link: String },
}

pub(crate) async fn get(console: &Console, call: Call<'_>, query: &str) -> Result<Value> {
    let (actor, role) = authenticate(console, call).await?;
    let (query, seen) = (Query::parse(query)?, console.monitor.latest());
    match call.name {
        "session" => Ok(json!({
            "user": actor.name,
            "role": role,
            "version": env!("CARGO_PKG_VERSION"),
            "health": views::health(&seen),
            "outage": console.monitor.outage(),
        })),
        "traffic" => Ok(console.monitor.traffic(query.range_s)),
        "audit" if role == Role::Admin => console.audit.page(&console.admin, &seen, &query).await,
        "audit" => Err(Error::NotAdmin),
        // Asking anyway would fill the cluster's audit log with denials.
        "clients" | "snapshots" | "quotas" if !console.admin.may_administer() => Err(Error::ViewerCredential),
        "clients" => console.clients.page(&seen, &query),
        "snapshots" => contents::page(console, contents::Kind::Snapshots, &query).await,
        "quotas" => contents::page(console, contents::Kind::Quotas, &query).await,
        name => views::render(name, &seen, &query),
    }
}

pub(crate) async fn post(console: &Arc<Console>, call: Call<'_>, body: &[u8]) -> Result<Value> {
    if call.name == "login" {
        return log_in(console, serde_json::from_slice(body).map_err(Error::invalid)?, call.peer).await;
    }
    let (actor, role) = authenticate(console, call).await?;
    match call.name {
        "logout" => {
            console.sessions.lock().close(call.session);
            console.audit.record(&actor, "log out");
            Ok(json!({}))
        }
        "change" => {
            let action = serde_json::from_slice(body).map_err(Error::invalid)?;
            // In a task of its own, a change is finished and recorded even if the browser disconnects.
            tokio::spawn(change(Arc::clone(console), actor, role, action)).await.map_err(|_| Error::Unconfirmed)?
        }
        _ => Err(Error::NotFound),
    }
}

async fn change(console: Arc<Console>, actor: Actor, role: Role, action: Action) -> Result<Value> {
    if role != Role::Admin {
        console.audit.deny(&actor, &action.to_string());
        return Err(Error::NotAdmin);
    }
    let _permit = console.changes.try_acquire().map_err(|_| Error::Busy)?;
    // The console may stop before the outcome is known.
    actor.log(&action.to_string(), "requested");
    let outcome = Box::pin(action.perform(&console)).await;
    match &outcome {
        Ok(()) => console.audit.record(&actor, &action.to_string()),
        Err(error) => console.audit.fail(&actor, &action.to_string(), error),
    }
    outcome?;
    console.monitor.refresh(&console.admin).await;
    Ok(json!({}))
}

async fn log_in(console: &Console, proof: Proof, peer: SocketAddr) -> Result<Value> {
    let login = match proof {
        Proof::Link { link } => {
            console.sessions.lock().spend_link(&link, now_s()).then_some(Login::Link).ok_or(Error::SpentLink)
        }
        Proof::Token { user, token } => {
            let user = find_user(console, user.trim()).await;
            user.filter(|it| it.token_blake3 == Digest::of(token.trim())).map(Login::User).ok_or(Error::WrongToken)
        }
    };
    // The name of a failed login is not recorded: it may be a token, typed into the wrong field.
    let actor = Actor { name: login.as_ref().map_or("(unauthenticated)", |it| it.name_and_role().0).to_owned(), peer };
    let (login, session) = (login.inspect_err(|_| console.audit.deny(&actor, "log in"))?, secret::generate()?);
    console.sessions.lock().open(&session, login, now_s());
    console.audit.record(&actor, "log in");
    Ok(json!({ "session": session }))
}

/// Reads the user's file each time, so that a removal takes effect at once.
async fn authenticate(console: &Console, call: Call<'_>) -> Result<(Actor, Role)> {
    let login = console.sessions.lock().resume(call.session, now_s()).ok_or(Error::NoSession)?;
    if let Login::User(user) = &login
        && find_user(console, &user.name).await.as_ref() != Some(user)
    {
        return Err(Error::NoSession);
    }
    let (name, role) = login.name_and_role();
    let role = if console.admin.may_administer() { role } else { Role::Viewer };
    Ok((Actor { name: name.to_owned(), peer: call.peer }, role))
}

async fn find_user(console: &Console, name: &str) -> Option<User> {
    let (users, name) = (console.config.users.clone(), name.to_owned());
    let found = tokio::task::spawn_blocking(move || users.find(&name)).await.ok()?;
    found.inspect_err(|error| tracing::warn!("{error}")).ok()?
}
