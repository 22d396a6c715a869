// Crashes in the way that the first argument selects. The second is a value that varies.
#include <cassert>
#include <stdexcept>
#include <string>

namespace raft {
template <typename T> void apply(int way, T value) {
  if (way == 0) throw std::runtime_error("entry " + value + " is bad");
  if (way == 1) throw std::runtime_error("no quorum");
  if (way == 2) value.at(std::stoi(value));
  assert(value.empty());
}
}

int main(int, char **arguments) { raft::apply(std::stoi(arguments[1]), std::string(arguments[2])); }
