# Evaluates expressions for perl.rs, with the functions that the manual of GNU parallel promises them.

# First, so that an expression sees none of the variables and pragmas below.
sub tripod_compile { eval "sub { my \$job = shift; $_[0]\n}" }

use strict;
use warnings;

our @arg;
my ($number, $slot, $total, $skipped, $unquoted, %compiled);

sub seq() { $number }
sub slot() { $slot }
sub total_jobs() { $total }
sub skip() { $skipped = 1 }
sub uq() { $unquoted = 1 }
sub pQ($) { $_[0] =~ s/([\\"\$\@])/\\$1/gr }
sub hash($) { require B; B::hash($_[0]) }

sub Q($) {
    my ($text) = @_;
    return $text if $text =~ m{\A[-_.+/a-zA-Z0-9]+\z};
    return "''" if $text eq "";
    return ("'" . join(q('"'"'), split(/'/, $text, -1)) . "'") =~ s/\A''|''\z//gr;
}

my %clocks = (
    yyyy_mm_dd_hh_mm_ss => "%FT%T", yyyy_mm_dd_hh_mm => "%FT%R", yyyy_mm_dd => "%F",
    hh_mm_ss => "%T", hh_mm => "%R", hhmmss => "%H%M%S", hhmm => "%H%M",
    yyyymmddhhmmss => "%Y%m%d%H%M%S", yyyymmddhhmm => "%Y%m%d%H%M", yyyymmdd => "%Y%m%d",
);
for my $name (keys %clocks) {
    no strict "refs";
    *$name = sub () { require POSIX; POSIX::strftime($clocks{$name}, localtime) };
}

open(my $requests, "<&", \*STDIN) and open(my $replies, ">&", \*STDIN) or die "$!\n";
open(STDIN, "<", "/dev/null");
binmode($_) for $requests, $replies;
$| = 1;

sub tripod_bytes {
    my ($length) = @_;
    (read($requests, my $bytes, $length) // -1) == $length or exit;
    return $bytes // "";
}

sub tripod_number { unpack("N", tripod_bytes(4)) }

while (1) {
    my ($code, $text, @rest) = map { tripod_bytes(tripod_number()) } 1 .. tripod_number();
    ($number, $slot, $total, @rest) = @rest;
    @arg = ("", @rest);
    ($skipped, $unquoted) = ("", "");
    local $_ = $text;
    my $expression = $compiled{$code} //= tripod_compile($code);
    my $error = $expression && eval { $expression->(bless {}); 1 } ? "" : "$@" || "it has died";
    my @reply = map { my $field = "" . ($_ // ""); utf8::downgrade($field, 1) or utf8::encode($field); $field }
        $error, $skipped, $unquoted, $_;
    local ($\, $,);
    print {$replies} pack("N/(N/a*)", @reply);
    select((select($replies), $| = 1)[0]);
}
