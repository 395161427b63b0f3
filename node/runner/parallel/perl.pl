# Evaluates Perl expressions for "workmanager parallel". perl.go is the other side.
#
# Requests arrive on descriptor 3 and replies leave on descriptor 4, so expressions may use stdin and
# stdout. A message is a list of byte strings. The message and each string begin with a 32-bit length.
# Descriptor 5 is a pipe that only the end of the parent closes.

package Expression;

# These come first, so that the user's code sees none of our lexical variables.
sub Evaluator::compile_lax { eval $_[0] }
sub Evaluator::run_strict { use strict; no warnings; eval $_[0] }

package Evaluator;

use strict;
use warnings;
use Fcntl qw(F_GETFL F_SETFL F_SETOWN O_ASYNC);

open(my $requests, '<&=', 3) or die "descriptor 3: $!\n";
open(my $replies,  '>&=', 4) or die "descriptor 4: $!\n";
open(my $lifeline, '<&=', 5) or die "descriptor 5: $!\n";
binmode $_ for $requests, $replies, $lifeline;
$| = 1;

# End with the parent even in the middle of an expression, along with the programs that it started.
$SIG{IO} = sub { kill 'KILL', -$$ };
fcntl($lifeline, F_SETOWN, 0 + $$);
fcntl($lifeline, F_SETFL, fcntl($lifeline, F_GETFL, 0) | O_ASYNC);

sub read_bytes {
    my ($length) = @_;
    my $bytes = '';
    while (length $bytes < $length) {
        my $n = sysread($requests, $bytes, $length - length $bytes, length $bytes);
        next if !defined $n && $!{EINTR};
        exit 0 if !$n;
    }
    return $bytes;
}

sub read_message { return unpack '(N/a)*', read_bytes(unpack 'N', read_bytes(4)) }

# to_bytes returns what print would write for a value.
sub to_bytes {
    my $text = defined $_[0] ? "$_[0]" : '';
    utf8::downgrade($text, 1) or utf8::encode($text);
    return $text;
}

sub write_message {
    my $bytes = pack 'N/a', pack '(N/a)*', map { to_bytes($_) } @_;
    while (length $bytes) {
        my $n = syswrite($replies, $bytes);
        next if !defined $n && $!{EINTR};
        exit 0 if !$n;
        substr($bytes, 0, $n, '');
    }
    return;
}

my %job;    # of the current evaluation

my %functions = (
    seq        => sub () { $job{seq} },
    slot       => sub () { $job{slot} },
    total_jobs => sub () { $job{total} },
    skip       => sub () { $job{is_skipped} = 1 },
    uq         => sub () { $job{is_unquoted} = 1 },
    hash       => sub { require B; B::hash($_[0]) },
    pQ         => sub { map_text(sub { $_[0] =~ s/([\\\$"\@])/\\$1/g; $_[0] }, @_) },
    Q          => sub { map_text(sub { write_message('quote', $_[0]); (read_message())[0] }, @_) },
);

# map_text applies a function to copies of the texts. A scalar caller gets the results joined by spaces.
sub map_text {
    my ($function, @texts) = @_;
    my @results = map { $function->(my $text = to_bytes($_)) } @texts;
    return wantarray ? @results : join ' ', @results;
}

my %time_formats = (
    yyyy_mm_dd_hh_mm_ss => '%Y-%m-%dT%H:%M:%S',
    yyyy_mm_dd_hh_mm    => '%Y-%m-%dT%H:%M',
    yyyy_mm_dd          => '%Y-%m-%d',
    hh_mm_ss            => '%H:%M:%S',
    hh_mm               => '%H:%M',
    yyyymmddhhmmss      => '%Y%m%d%H%M%S',
    yyyymmddhhmm        => '%Y%m%d%H%M',
    yyyymmdd            => '%Y%m%d',
    hhmmss              => '%H%M%S',
    hhmm                => '%H%M',
);
for my $name (keys %time_formats) {
    $functions{$name} = sub () { require POSIX; POSIX::strftime($time_formats{$name}, localtime) };
}

{
    no strict 'refs';
    *{"Expression::$_"} = $functions{$_} for keys %functions;
    *{"main::$_"}       = $functions{$_} for qw(Q pQ);
}

# find_internal returns the name of an internal of GNU parallel that compiled code uses, or nothing.
sub find_internal {
    my ($code) = @_;
    no strict 'refs';
    for my $package (qw(Global opt Job JobQueue Arg CommandLine SSHLogin)) {
        for my $name (sort keys %{"${package}::"}) {
            return "${package}::$name" if "${package}::$name" !~ /^Global::(?:use|max_jobs_running)$/;
        }
    }
    while ($code =~ /(?<![\w\$\@%:])(?:main)?::(\w+)\s*\(/g) {
        return "::$1" if exists $main::{$1} && !defined &{"main::$1"};
    }
    return $1 if $code =~ /(\$job\s*->\s*(?!\s|(?:seq|slot|skip|uq|total_jobs)\b)\{?[\w']*\}?)/;
    return '$self' if $code =~ /\$self\s*->/ && $code !~ /\$self\s*=/;
    return;
}

my %compiled;    # by source text

sub compile {
    my ($code) = @_;
    return $compiled{$code} if $compiled{$code};
    my $function = compile_lax("#line 1 \"expression\"\nsub { $code\n}");
    die $@ || "unbalanced braces\n" if ref $function ne 'CODE';
    my $internal = find_internal($code);
    die "$internal is internal to GNU parallel and is not supported\n" if $internal;
    return $compiled{$code} = $function;
}

my %handlers = (
    compile => sub { compile($_[0]); return },

    evaluate => sub {
        no warnings 'once';
        my ($code, $seq, $slot, $slot_count, $total, $value, $capture_count, @rest) = @_;
        %job = (seq => $seq, slot => $slot, total => $total);
        for my $n (1 .. $capture_count) {
            no strict 'refs';
            ${"Expression::_capture$n"} = shift @rest;
        }
        @Expression::arg          = (undef, @rest);
        $Expression::job          = bless {}, 'Expression';
        $Global::max_jobs_running = $slot_count;
        local $_ = $value;
        compile($code)->();
        return ($_, $job{is_unquoted}, $job{is_skipped});
    },

    filter => sub {
        local $_;
        my $is_true = run_strict("#line 1 \"filter\"\n$_[0]");
        die $@ if $@;
        return $is_true ? 1 : '';
    },
);

while (1) {
    my ($verb, @arguments) = read_message();
    my @results;
    my $is_ok = eval { @results = $handlers{$verb}->(@arguments); 1 };
    write_message($is_ok ? ('ok', @results) : ('error', $@));
}
