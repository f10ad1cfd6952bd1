//! More ways to hold a task than a [`TaskHandle`](crate::TaskHandle).
//!
//! | to | use |
//! |---|---|
//! | cancel a task when its handle is dropped | [`CancelOnDrop`] |
//! | await or cancel several tasks together | [`TaskGroup`] |
//! | await a task that stays on the thread that submitted it | [`LocalTaskHandle`] |

pub use crate::api::cancel_on_drop::CancelOnDrop;
pub use crate::api::group::TaskGroup;
pub use crate::api::local::LocalTaskHandle;
