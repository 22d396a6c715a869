//! Entry point of the `squall` binary.

#[global_allocator]
static ALLOCATOR: squall::memory::Explained = squall::memory::Explained;

fn main() -> std::process::ExitCode {
    squall::cli::main()
}
