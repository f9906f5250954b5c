//! What a person on call relies on: links, alerts and their causes, rejected samples, and the command line.

mod alerts;
mod change_forms;
mod changes;
mod command_line;
mod rejections;
mod sign_in;
mod system;
