//! The routes below `/api/`, and who may call them. A GET changes nothing, and every change goes through [`change`].

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::SystemTime;

use holdfast_security::now_s;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::actions::Action;
use crate::audit::Actor;
use crate::console::Console;
use crate::contents;
use crate::endpoint::Endpoint;
use crate::error::{Error, Result, within};
use crate::listing::Query;
use crate::monitor::QUERY_TIMEOUT;
use crate::presign::{S3Key, Wanted};
use crate::searches;
use crate::secret::{self, Digest};
use crate::sessions::Login;
use crate::sso::{Code, Person};
use crate::users::{Role, User};
use crate::views;

#[derive(Clone, Copy)]
pub(crate) struct Call<'a> {
    pub(crate) name: &'a str,
    pub(crate) session: &'a str,
    pub(crate) peer: SocketAddr,
    pub(crate) s3: Option<&'a Endpoint>,
}

#[derive(Deserialize)]
#[serde(untagged, expecting = "expected a user and a token")]
enum Proof {
    Token { user: String, token: String },
    Link { link: String },
    Key { id: String, secret: String },
    Code(Code),
}

#[derive(Deserialize)]
struct Redirect {
    issuer: String,
    redirect: String,
}

pub(crate) async fn get(console: &Console, call: Call<'_>, query: &str) -> Result<Value> {
    if call.name == "logins" {
        return Ok(json!({ "s3": console.config.s3.is_some(), "issuers": console.sso.offered() }));
    }
    let (actor, login) = authenticate(console, call).await?;
    if call.name == "session" {
        return session(console, call, &actor, &login);
    }
    let role = role_of(console, &login)?;
    let (query, seen) = (Query::parse(query)?, console.monitor.latest());
    match call.name {
        "traffic" => Ok(console.monitor.traffic(query.range_s)),
        "audit" if role == Role::Admin => console.audit.page(&console.admin, &seen, &query).await,
        "usage" | "files" if role == Role::Admin => Box::pin(searches::page(console, call.name, query)).await,
        "audit" | "usage" | "files" => Err(Error::NotAdmin),
        // Asking anyway would fill the cluster's audit log with denials.
        "clients" | "loads" | "snapshots" | "quotas" | "protection" if !console.admin.may_administer() => {
            Err(Error::ViewerCredential)
        }
        "clients" => console.clients.page(&seen, &query),
        "loads" => console.clients.loads(&seen, &query, role == Role::Admin),
        "snapshots" | "quotas" | "protection" => contents::page(console, call.name, &query).await,
        name => views::render(name, &seen, &query),
    }
}

/// Describes the object browser and the pages of the cluster, as far as the login has them.
fn session(console: &Console, call: Call<'_>, actor: &Actor, login: &Login) -> Result<Value> {
    let mut value = match role_of(console, login) {
        Err(Error::OnlyObjects) => json!({}),
        role => json!({
            "user": actor.name,
            "role": role?,
            "version": env!("CARGO_PKG_VERSION"),
            "health": views::health(&console.monitor.latest()),
            "outage": console.monitor.outage(),
        }),
    };
    value["endpoint"] = call.s3.map(ToString::to_string).into();
    match login {
        Login::Key(key) => value["key"] = key.id.clone().into(),
        Login::Person(person) if call.s3.is_some() => {
            let roles = console.sso.defined()?.object_roles(person, now_s()).into_iter();
            value["key"] = actor.name.clone().into();
            value["roles"] = roles.map(|(name, until_s)| json!({ "name": name, "until_s": until_s })).collect();
        }
        Login::Person(_) | Login::Link | Login::User(_) => {}
    }
    Ok(value)
}

pub(crate) async fn post(console: &Arc<Console>, call: Call<'_>, body: &[u8]) -> Result<Value> {
    if call.name == "login" {
        return log_in(console, serde_json::from_slice(body).map_err(Error::invalid)?, call).await;
    }
    if call.name == "authorize" {
        let Redirect { issuer, redirect } = serde_json::from_slice(body).map_err(Error::invalid)?;
        return Ok(json!(console.sso.begin(&issuer, redirect)?));
    }
    let (actor, login) = authenticate(console, call).await?;
    match call.name {
        "logout" => {
            console.sessions.lock().close(call.session);
            console.audit.record(&actor, "log out");
            Ok(json!({}))
        }
        "presign" => {
            let wanted: Wanted = serde_json::from_slice(body).map_err(Error::invalid)?;
            let key = match login {
                Login::Key(key) => Ok(key),
                Login::Person(person) => console.sso.defined()?.key_of(&person, &wanted.role, now_s()),
                Login::Link | Login::User(_) => Err(Error::NoKey),
            };
            let logged = wanted.logged();
            let key = key.inspect_err(|_| logged.iter().for_each(|(action, _)| console.audit.deny(&actor, action)))?;
            let url = wanted.url(call.s3.ok_or(Error::NoEndpoint)?, &key, SystemTime::now())?;
            if let Some((action, result)) = logged {
                console.audit.record_object(&actor, &action, result);
            }
            Ok(json!({ "url": url }))
        }
        "change" => {
            let role = role_of(console, &login)?;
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

async fn log_in(console: &Console, proof: Proof, call: Call<'_>) -> Result<Value> {
    let login = match proof {
        Proof::Link { link } => {
            console.sessions.lock().spend_link(&link, now_s()).then_some(Login::Link).ok_or(Error::SpentLink)
        }
        Proof::Token { user, token } => {
            let user = find_user(console, user.trim()).await;
            user.filter(|it| it.token_blake3 == Digest::of(token.trim())).map(Login::User).ok_or(Error::WrongToken)
        }
        Proof::Key { .. } if call.s3.is_none() => return Err(Error::NoEndpoint),
        Proof::Key { id, secret } => {
            let key = find_key(console, &id).await?;
            key.filter(|it| Digest::of(&it.secret) == Digest::of(&secret)).map(Login::Key).ok_or(Error::WrongKey)
        }
        Proof::Code(code) => {
            let _permit = console.logins.try_acquire().map_err(|_| Error::Busy)?;
            // The role may just have been created.
            console.sso.refresh(&console.admin).await;
            let admitted = |person: Person| match has_rights(console, call, &person)? {
                true => Ok(Login::Person(person.into())),
                false => Err(Error::NoRole(person.claims.describe())),
            };
            Box::pin(console.sso.complete(code)).await.and_then(admitted)
        }
    };
    // The name of a failed login is not recorded: it may be a token, typed into the wrong field.
    let actor =
        Actor { name: login.as_ref().map_or_else(|_| "(unauthenticated)".to_owned(), Login::name), peer: call.peer };
    let (login, session) = (login.inspect_err(|_| console.audit.deny(&actor, "log in"))?, secret::generate()?);
    console.sessions.lock().open(&session, login, now_s());
    console.audit.record(&actor, "log in");
    Ok(json!({ "session": session }))
}

/// Reads the user's file each time, so that a removal takes effect at once. The gateway refuses a revoked S3 key.
async fn authenticate(console: &Console, call: Call<'_>) -> Result<(Actor, Login)> {
    let login = console.sessions.lock().resume(call.session, now_s()).ok_or(Error::NoSession)?;
    if let Login::User(user) = &login
        && find_user(console, &user.name).await.as_ref() != Some(user)
    {
        return Err(Error::NoSession);
    }
    if let Login::Person(person) = &login
        && !has_rights(console, call, person)?
    {
        return Err(Error::NoSession);
    }
    Ok((Actor { name: login.name(), peer: call.peer }, login))
}

fn has_rights(console: &Console, call: Call<'_>, person: &Person) -> Result<bool> {
    let defined = console.sso.defined()?;
    Ok(defined.role_of(person, now_s()).is_some()
        || (call.s3.is_some() && !defined.object_roles(person, now_s()).is_empty()))
}

fn role_of(console: &Console, login: &Login) -> Result<Role> {
    let role = match login {
        Login::Link => Some(Role::Admin),
        Login::User(user) => Some(user.role),
        Login::Person(person) => console.sso.defined()?.role_of(person, now_s()),
        Login::Key(_) => None,
    };
    let role = role.ok_or(Error::OnlyObjects)?;
    Ok(if console.admin.may_administer() { role } else { Role::Viewer })
}

async fn find_key(console: &Console, id: &str) -> Result<Option<S3Key>> {
    if !console.admin.may_administer() {
        return Err(Error::ViewerCredential);
    }
    let _permit = console.logins.try_acquire().map_err(|_| Error::Busy)?;
    // The cause may name hosts, so it goes only to the log.
    let listed = within(QUERY_TIMEOUT, console.admin.keys(false)).await.inspect_err(|error| tracing::warn!("{error}"));
    let found = listed.map_err(|_| Error::Timeout(QUERY_TIMEOUT))?.keys.into_iter().find(|key| key.id == id);
    Ok(found.map(|key| S3Key { name: key.name, id: key.id, secret: key.secret, token: None }))
}

async fn find_user(console: &Console, name: &str) -> Option<User> {
    let (users, name) = (console.config.users.clone(), name.to_owned());
    let found = tokio::task::spawn_blocking(move || users.find(&name)).await.ok()?;
    found.inspect_err(|error| tracing::warn!("{error}")).ok()?
}
