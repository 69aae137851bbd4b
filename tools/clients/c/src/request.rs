//! A request while the caller builds it.

use std::sync::Arc;
use std::time::Duration;

use crate::client::Client;
use crate::error::{Fallible, quoin_error};
use crate::operation::{Operation, Plain, Txn};
use crate::recipe::Recipe;

/// A request that has not been sent. Only one thread at a time may use it.
pub struct quoin_request {
    /// The function that has created it, for messages.
    constructor: &'static str,
    /// The first bad argument replaces the content by its message.
    content: Result<Request, String>,
}

/// A request whose arguments are valid.
pub struct Request {
    pub action: Action,
    pub deadline: Option<Duration>,
}

pub enum Action {
    Plain(Plain),
    Recipe(Recipe),
}

impl From<Operation> for Action {
    fn from(operation: Operation) -> Action {
        Action::Plain(Plain::Operation(operation))
    }
}

impl From<Plain> for Action {
    fn from(plain: Plain) -> Action {
        Action::Plain(plain)
    }
}

impl From<Recipe> for Action {
    fn from(recipe: Recipe) -> Action {
        Action::Recipe(recipe)
    }
}

impl Request {
    /// Returns whether the request can have an effect although it fails.
    pub fn is_write(&self) -> bool {
        match &self.action {
            Action::Plain(plain) => plain.is_write(),
            Action::Recipe(recipe) => matches!(recipe, Recipe::Proclaim(..) | Recipe::Release(_)),
        }
    }

    pub fn operation(&mut self) -> Option<&mut Operation> {
        match &mut self.action {
            Action::Plain(Plain::Operation(operation)) => Some(operation),
            _ => None,
        }
    }
}

impl quoin_request {
    /// Creates the request of a constructor. It remembers why `build` has failed.
    pub fn new<A: Into<Action>>(
        constructor: &'static str,
        build: impl FnOnce() -> Result<A, String>,
    ) -> Box<quoin_request> {
        let content = match build() {
            Ok(action) => Ok(Request {
                action: action.into(),
                deadline: None,
            }),
            Err(reason) => Err(format!("{constructor}: {reason}")),
        };
        Box::new(quoin_request {
            constructor,
            content,
        })
    }

    /// Creates the request that stands for NULL as the argument of a function.
    pub fn null(function: &'static str) -> Box<quoin_request> {
        quoin_request::new::<Action>(function, || Err("`request` is NULL".to_owned()))
    }

    /// Makes the request fail, unless it has an earlier reason to.
    pub fn refuse(&mut self, function: &str, reason: &str) {
        if self.content.is_ok() {
            self.content = Err(format!("{function}: {reason}"));
        }
    }

    /// Sets an option. `set` returns `None` if the request does not have it.
    pub fn set(&mut self, function: &str, set: impl FnOnce(&mut Request) -> Option<()>) {
        if let Ok(request) = &mut self.content
            && set(request).is_none()
        {
            let reason = format!("a request of {} has no such option", self.constructor);
            self.refuse(function, &reason);
        }
    }

    /// Adds to a transaction, or remembers why that is impossible.
    pub fn extend_txn(&mut self, function: &str, add: impl FnOnce(&mut Txn) -> Result<(), String>) {
        let Ok(request) = &mut self.content else {
            return;
        };
        let added = match request.operation() {
            Some(Operation::Txn(txn)) => add(txn),
            _ => Err(format!(
                "`txn` is a request of {}, not of quoin_txn",
                self.constructor
            )),
        };
        if let Err(reason) = added {
            self.refuse(function, &reason);
        }
    }

    /// Takes over the first bad argument of an operation, or returns the operation. The message stays as it is, so it
    /// does not grow with each level of nesting.
    pub fn accept_operation(
        &mut self,
        function: &str,
        operation: quoin_request,
    ) -> Option<Operation> {
        let reason = match operation.content {
            Ok(Request {
                action: Action::Plain(Plain::Operation(operation)),
                deadline: None,
            }) => return Some(operation),
            Ok(Request { deadline: None, .. }) => {
                let constructor = operation.constructor;
                format!("{function}: a request of {constructor} cannot be part of a transaction")
            }
            Ok(_) => {
                format!("{function}: an operation has no deadline; set that of the transaction")
            }
            Err(reason) => reason,
        };
        if self.content.is_ok() {
            self.content = Err(reason);
        }
        None
    }

    /// Returns the request if this client may run it.
    pub fn check(self, client: &Arc<Client>) -> Fallible<Request> {
        let request = self.content.map_err(quoin_error::invalid)?;
        if let Action::Recipe(recipe) = &request.action
            && recipe.client().is_some_and(|own| !Arc::ptr_eq(own, client))
        {
            return Err(quoin_error::invalid(format!(
                "{}: the handle belongs to another client; use the one that has created it",
                self.constructor
            )));
        }
        Ok(request)
    }
}
