//! The same in a browser.

mod dashboards;
mod incident;
mod pages;
mod rejections;
