# The packages are also tested with Debian 12's CMake.
cmake_minimum_required(VERSION 3.25...4.4)
project(greet LANGUAGES C)

find_package(quoin ${QUOIN_VERSION} EXACT REQUIRED)

add_executable(cmake-shared greet.c)
target_link_libraries(cmake-shared PRIVATE quoin::quoin)

add_executable(cmake-static greet.c)
target_link_libraries(cmake-static PRIVATE quoin::static)
