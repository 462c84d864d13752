"""Real WordPress and Imagick make an upload's sizes as WebP, with its colors, and leave the original alone."""

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.support.loopback_shop import LoopbackShop, loopback_shop

pytestmark = pytest.mark.timeout(600)
PROFILES = Path("/usr/share/color/icc")
CONVERT = """
$image->transformImageColorspace(Imagick::COLORSPACE_{});
$image->setImageProfile('icc', file_get_contents('{}'));
"""
# `$image` becomes an upload. The result has, for each size: its name, format, bytes, and the sRGB color at its centre.
HELPERS = """
$uploads = dirname(ABSPATH) . '/uploads';
add_filter('upload_dir', fn($dir) => ['basedir' => $uploads, 'path' => $uploads . $dir['subdir']] + $dir, 99);
function draw($color, $width = 900) {
    $image = new Imagick();
    $image->newPseudoImage($width, 600, 'plasma:');
    $patch = new ImagickDraw();
    $patch->setFillColor($color);
    $patch->rectangle($width / 4, 150, $width * 3 / 4, 450);
    $image->drawImage($patch);
    $image->setImageDepth(8);
    return $image;
}
function describe($file) {
    $image = new Imagick($file);
    $image->getImageProfiles('icc') && $image->profileImage('icc', file_get_contents('/usr/share/color/icc/sRGB.icc'));
    $image->transformImageColorspace(Imagick::COLORSPACE_SRGB);
    $color = $image->getImagePixelColor($image->getImageWidth() >> 1, $image->getImageHeight() >> 1)->getColor();
    return ['name' => basename($file), 'format' => $image->getImageFormat(), 'bytes' => filesize($file),
        'color' => array_slice(array_values($color), 0, 3)];
}
function report($id) {
    $folder = dirname(get_attached_file($id));
    $sizes = array_map(fn($size) => describe("$folder/{$size['file']}"), wp_get_attachment_metadata($id)['sizes']);
    return ['id' => $id, 'original' => describe(get_attached_file($id)), 'sizes' => $sizes];
}
function upload($image, $name) {
    $image->setImageCompressionQuality(90);
    $image->writeImage($file = ABSPATH . "../$name");
    $sum = md5_file($file);
    $id = media_handle_sideload(['name' => $name, 'tmp_name' => $file], 0);
    is_wp_error($id) && exit($id->get_error_message());
    md5_file(wp_get_original_image_path($id)) === $sum || exit('the original has changed');
    return $id;
}
"""


@pytest.fixture(scope="module")
def shop(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LoopbackShop]:
    with loopback_shop(tmp_path_factory.mktemp("shop")) as shop:
        if shop.php("echo extension_loaded('imagick');") != "1" or not (PROFILES / "ghostscript").exists():
            pytest.skip("not run: it needs Debian's php-imagick, icc-profiles-free and libgs-common")
        yield shop


def run(shop: LoopbackShop, code: str) -> Any:
    return json.loads(shop.php(HELPERS + code))


def expect_webp_in_the_original_s_color(found: dict[str, Any]) -> None:
    assert {"thumbnail", "medium", "medium_large"} <= found["sizes"].keys()
    for size in found["sizes"].values():
        assert (size["format"], size["name"].endswith(".webp")) == ("WEBP", True)
        assert size["color"] == pytest.approx(found["original"]["color"], abs=6), size


@pytest.mark.parametrize(
    ("name", "change"),
    [
        ("plain.jpg", ""),
        ("wide.jpg", f"$image->profileImage('icc', file_get_contents('{PROFILES}/compatibleWithAdobeRGB1998.icc'));"),
        ("gray.jpg", CONVERT.format("GRAY", PROFILES / "Gray-CIE_L.icc")),
        ("print.jpg", CONVERT.format("CMYK", PROFILES / "ghostscript" / "default_cmyk.icc")),
        ("palette.png", "$image->quantizeImage(64, Imagick::COLORSPACE_SRGB, 0, false, false);"),
    ],
    ids=["srgb", "adobe-rgb", "gray", "cmyk", "palette"],
)  # fmt: skip
def test_sizes_are_webp_in_the_original_s_color(shop: LoopbackShop, name: str, change: str) -> None:
    found = run(shop, f"$image = draw('rgb(200,30,60)'); {change} echo json_encode(report(upload($image, '{name}')));")
    assert found["original"]["name"] == name
    assert found["sizes"]["thumbnail"]["name"] == name.replace(".", "-150x150.") + ".webp"
    expect_webp_in_the_original_s_color(found)


def test_an_avif_upload_gets_its_sizes(shop: LoopbackShop) -> None:
    if shop.php("echo (int) function_exists('wp_get_avif_info');") == "0":
        pytest.skip("not run: AVIF needs WordPress 6.5; set WOOCOMMERCE")
    found = run(shop, "echo json_encode(report(upload(draw('rgb(5,127,85)'), 'hat.avif')));")
    assert found["sizes"]["thumbnail"]["name"] == "hat-150x150.avif.webp"
    expect_webp_in_the_original_s_color(found)


def test_existing_media_is_converted_and_equal_names_do_not_collide(shop: LoopbackShop) -> None:
    ids = run(
        shop,
        "define('THEMS_WEBP', false); echo json_encode([upload(draw('red'), 'a.jpg'), upload(draw('blue'), 'a.png')]);",
    )
    before = run(shop, f"echo json_encode(array_map('report', {ids}));")
    assert [one["sizes"]["medium"]["format"] for one in before] == ["JPEG", "PNG"]
    # As `wp media regenerate --skip-delete` does it.
    again = "wp_update_attachment_metadata($id, wp_generate_attachment_metadata($id, wp_get_original_image_path($id)))"
    after = run(shop, f"foreach ({ids} as $id) {again}; echo json_encode(array_map('report', {ids}));")
    for old, new in zip(before, after, strict=True):
        expect_webp_in_the_original_s_color(new)
        assert new["original"] == old["original"]
        assert new["sizes"]["medium_large"]["bytes"] < old["sizes"]["medium_large"]["bytes"]


def test_pages_load_the_full_size_as_webp_but_feeds_and_apis_name_the_original(shop: LoopbackShop) -> None:
    urls = run(shop, """
        $id = upload(draw('red'), 'full.jpg');
        $find = fn() => [wp_get_attachment_image_url($id, 'full'), wp_get_attachment_image_srcset($id, 'large')];
        $elsewhere = $find();
        $wp_actions['template_redirect'] = 1;
        $page = $find();
        $folder = dirname(get_attached_file($id));
        wp_delete_attachment($id, true);
        echo json_encode([$elsewhere, $page, glob("$folder/full*")]);
    """)  # fmt: skip
    assert [(url.rpartition("/")[2], ".jpg " in srcset) for url, srcset in urls[:2]] == [
        ("full.jpg", True), ("full.jpg.webp", False)
    ]  # fmt: skip
    assert urls[2] == [], "deleting the attachment left files behind"
