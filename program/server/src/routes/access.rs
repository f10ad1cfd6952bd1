//! The routes for signing in to the dashboard, and for the rights of a caller.

use axum::http::Method;
use tripod_api::{Access, Problem, ProblemKind, Session, SignIn, SignInCode};
use tripod_text::units::whole_ms;

use crate::access::tokens::Role;
use crate::access::tokens::sessions::SESSION_AGE;
use crate::http::handler::{ApiResult, AuthorizedCall, Handler};
use crate::http::route::Route;
use crate::problems::{forbidden, unavailable};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/v1/access", Role::Read, access).about("Get what the caller may do.").local(),
        Route::post("/v1/access/codes", Role::Admin, code)
            .about("Create a code to sign in to the dashboard with, as the owner of the server.")
            .local(),
        Route::new(Method::POST, "/v1/access/tokens", None, sign_in.boxed())
            .about("Exchange a code for a token.")
            .errors(&[ProblemKind::Unauthorized]),
    ]
}

async fn access(call: AuthorizedCall) -> ApiResult<Access> {
    Ok(Access {
        version: env!("CARGO_PKG_VERSION").to_owned(),
        submits: call.caller.has(Role::Submit),
        works: call.caller.has(Role::Work),
        manages: call.caller.has(Role::Admin),
        runs_commands: call.caller.may_run_commands(),
        member: call.server.name().map(str::to_owned),
    })
}

async fn code(call: AuthorizedCall) -> ApiResult<SignInCode> {
    let detail =
        "codes are given through the socket of the server, or for a token with the role admin";
    let sponsor = call.caller.sponsor().ok_or_else(|| forbidden(detail))?;
    let code = call.server.tokens.sessions.new_code(sponsor).map_err(unavailable)?;
    Ok(SignInCode { code, url: call.server.url.get().cloned().unwrap_or_default() })
}

async fn sign_in(call: AuthorizedCall, SignIn { code }: SignIn) -> ApiResult<Session> {
    let token = call.server.tokens.sessions.redeem(&code).map_err(unavailable)?;
    let token = token.ok_or_else(|| {
        let detail =
            "the code was used before, or is older than 30 s; `tripod dashboard` creates a new one";
        Problem::new(ProblemKind::Unauthorized, detail)
    })?;
    Ok(Session { token, age_max_ms: whole_ms(SESSION_AGE) })
}
