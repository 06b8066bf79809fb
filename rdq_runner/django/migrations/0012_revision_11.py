from django.db import migrations

from rdq_runner.django.migrations import InstallSchema


class Migration(migrations.Migration):
    dependencies = (("rdq", "0011_revision_10"),)
    operations = (InstallSchema(11),)
