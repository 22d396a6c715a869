//! Entry point of the `squall` binary.

#[global_allocator]
static ALLOCATOR: squall::OomReportingAllocator = squall::OomReportingAllocator;

fn main() -> std::process::ExitCode {
    squall::main()
}
