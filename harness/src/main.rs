//! Entry point of the `squall` binary.

#[global_allocator]
static ALLOCATOR: squall::memory::OomReportingAllocator = squall::memory::OomReportingAllocator;

fn main() -> std::process::ExitCode {
    squall::cli::main()
}
